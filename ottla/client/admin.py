"""The administration client: topics, settings, offsets, groups, transactions, ACLs, users, cluster and quorum."""

from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime
from typing import Self

from ottla.client.administration import access, backups, groups, scheduled, topics, transactions
from ottla.client.administration.calls import QUORUM_TIMEOUT_S, REPAIR_TIMEOUT_S, STORE_TIMEOUT_S, AdminCalls
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError, raise_error
from ottla.client.group_lookup import find_coordinator, list_groups
from ottla.client.key_trace import tracer
from ottla.client.key_trace.results import KeyTrace
from ottla.client.offsets import OffsetAndTime, OffsetSpec
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.client.security.acl_roles import acl_operation
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.client.security.passwords import ITERATIONS_MIN, MECHANISMS
from ottla.common.durations import Duration
from ottla.records.record import Header
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import groups_pb2, messaging_pb2


class Admin:
    """Administers a cluster: `async with Admin("host:port") as admin`. Results are ottla.v1 messages.

    Every method raises BrokerError if the cluster rejects the request, and NoBrokerError if no node responds.

    Args:
        bootstrap: The gRPC addresses of some nodes, as "host:port,host:port" or a list, or a `ClientConfig`. None uses
            `OTTLA_BOOTSTRAP`, the file in `OTTLA_CLIENT_CONFIG`, or a local cluster.
    """

    def __init__(self, bootstrap: BootstrapOrConfig = None) -> None:
        self._view = ClusterView(bootstrap)
        self._calls = AdminCalls(self._view)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections."""
        await self._view.close()

    # Topics, settings and partitions.

    async def create_topic(
        self,
        name: str,
        *,
        partitions: int = -1,
        replication_factor: int = -1,
        configs: Mapping[str, str] | None = None,
        assignments: Sequence[Sequence[int]] = (),
        validate_only: bool = False,
    ) -> pb.CreatedTopic:
        """Create a topic.

        Args:
            name: The name of the topic.
            partitions: The number of partitions; -1 for the cluster's default.
            replication_factor: The number of replicas; -1 for the cluster's default.
            configs: The topic's settings, such as `retention.ms`.
            assignments: The node ids of the replicas of partition 0, 1 and so on, instead of the two numbers.
            validate_only: Only check the request, and change nothing.
        """
        topic = pb.NewTopic(
            name=name,
            partitions=partitions,
            replication_factor=replication_factor,
            configs=configs or {},
            assignments=[
                pb.ReplicaAssignment(partition=number, broker_ids=replicas)
                for number, replicas in enumerate(assignments)
            ],
        )
        request = pb.CreateTopicsRequest(topics=[topic], validate_only=validate_only)
        reply = await self._calls.ask(lambda stub: stub.CreateTopics, request)
        raise_error(reply.topics[0])
        return reply.topics[0]

    async def delete_topic(self, name: str) -> None:
        """Permanently delete a topic and its records.

        Args:
            name: The name of the topic.
        """
        reply = await self._calls.ask(lambda stub: stub.DeleteTopics, pb.DeleteTopicsRequest(names=[name]))
        raise_error(reply.topics[0])

    async def create_partitions(
        self, topic: str, total_count: int, *, move_keys: bool = False, validate_only: bool = False
    ) -> None:
        """Add partitions to a topic.

        Args:
            topic: The name of the topic.
            total_count: The number of partitions afterwards.
            move_keys: Do so even if the topic has records. These stay, while most keys continue in another partition,
                so a key's records lose their order, and a table shows old values and deleted keys.
            validate_only: Only check the request, and change nothing.

        Raises:
            KeysWouldMoveError: The topic has records, and `move_keys` is false.
        """
        await topics.create_partitions(self._calls, topic, total_count, move_keys, validate_only)

    async def topics(self, names: Sequence[str] = (), *, catch_up: bool = False) -> list[pb.Topic]:
        """Describe topics and their partitions.

        Args:
            names: The topics; by default all.
            catch_up: Include the changes that other clients have just made through other nodes. It needs a controller.

        Raises:
            BrokerError: One of them does not exist.
        """
        return await topics.topics(self._calls, names, catch_up)

    async def describe_cluster(self) -> pb.DescribeClusterResponse:
        """Return the brokers, the controller and the metadata level."""
        return await self._calls.ask(lambda stub: stub.DescribeCluster, pb.DescribeClusterRequest())

    async def topic_configs(self, topic: str) -> list[pb.ConfigEntry]:
        """Return all settings of a topic with their values and sources.

        Args:
            topic: The name of the topic.
        """
        return await self.configs(pb.ConfigResource(type=pb.RESOURCE_TYPE_TOPIC, name=topic))

    async def configs(self, resource: pb.ConfigResource) -> list[pb.ConfigEntry]:
        """Return all settings of a topic, broker, group or client metrics subscription, with their values and sources.

        A request about a broker goes to that broker, because only it knows its file and environment.

        Args:
            resource: The type and name of the resource.
        """
        return await topics.configs(self._calls, resource)

    async def alter_configs(
        self,
        resource: pb.ConfigResource,
        *,
        set_: Mapping[str, str] | None = None,
        unset: Sequence[str] = (),
        validate_only: bool = False,
    ) -> None:
        """Set and unset settings of a topic, broker, group or client metrics subscription, atomically.

        Args:
            resource: The type and name of the resource.
            set_: The new values, by key.
            unset: The keys to remove, so that their defaults apply.
            validate_only: Only check the request, and change nothing.
        """
        change = pb.ConfigChange(resource=resource, set=set_ or {}, unset=unset)
        request = pb.AlterConfigsRequest(changes=[change], validate_only=validate_only)
        reply = await self._calls.ask(lambda stub: stub.AlterConfigs, request)
        raise_error(reply.resources[0])

    async def alter_topic_configs(
        self,
        topic: str,
        *,
        set_: Mapping[str, str] | None = None,
        unset: Sequence[str] = (),
        validate_only: bool = False,
    ) -> None:
        """Set and unset settings of a topic, atomically.

        Args:
            topic: The name of the topic.
            set_: The new values, by key.
            unset: The keys to remove, so that their defaults apply.
            validate_only: Only check the request, and change nothing.
        """
        resource = pb.ConfigResource(type=pb.RESOURCE_TYPE_TOPIC, name=topic)
        await self.alter_configs(resource, set_=set_, unset=unset, validate_only=validate_only)

    async def config_resources(self, kind: pb.ResourceType.ValueType) -> list[str]:
        """Return the names of configurable resources: all topics and brokers, and the groups and subscriptions with
        settings.

        Args:
            kind: The type of the resources.
        """
        reply = await self._calls.ask(
            lambda stub: stub.ListConfigResources, pb.ListConfigResourcesRequest(types=[kind])
        )
        return [resource.name for resource in reply.resources]

    async def delete_records(self, topic: str, partition: int, before_offset: int = -1) -> int:
        """Delete the oldest records of a partition.

        Args:
            topic: The name of the topic.
            partition: The number of the partition.
            before_offset: The first offset that stays; -1 deletes all committed records, and -2 those that all groups
                of the topic have finished.

        Returns:
            The new log start offset.
        """
        return await topics.delete_records(self._calls, topic, partition, before_offset)

    async def delete_records_many(self, offsets: Mapping[tuple[str, int], int]) -> list[pb.RecordsDeleted]:
        """Delete the oldest records of several partitions at once. Each succeeds or fails independently.

        Args:
            offsets: The `before_offset` of `delete_records` by (topic, partition).

        Returns:
            The result of each partition.
        """
        return await topics.delete_records_many(self._calls, offsets)

    async def elect_leaders(
        self, partitions: Sequence[tuple[str, int]] = (), *, unclean: bool = False
    ) -> list[pb.ElectedLeader]:
        """Elect the preferred leaders of partitions.

        Args:
            partitions: Pairs of a topic and a partition number; by default all.
            unclean: Elect any live replica if no eligible one is left, which loses records.
        """
        return await topics.elect_leaders(self._calls, partitions, unclean)

    async def reassign(self, topic: str, partition: int, replicas: Sequence[int]) -> None:
        """Move a partition to other brokers.

        Args:
            topic: The name of the topic.
            partition: The number of the partition.
            replicas: The node ids of the new replicas. An empty list cancels an ongoing move.
        """
        raise_error((await self.reassign_many({(topic, partition): replicas}))[0])

    async def reassign_many(self, moves: Mapping[tuple[str, int], Sequence[int]]) -> list[pb.AlteredReassignment]:
        """Move partitions to other brokers. Each move succeeds or fails independently.

        Args:
            moves: The new replicas by (topic, partition). An empty list cancels an ongoing move.

        Returns:
            The result of each move.
        """
        return await topics.reassign_many(self._calls, moves)

    async def reassignments(self) -> list[pb.OngoingReassignment]:
        """Return the ongoing moves."""
        reply = await self._calls.ask(
            lambda stub: stub.ListPartitionReassignments, pb.ListPartitionReassignmentsRequest()
        )
        return list(reply.reassignments)

    async def offsets(
        self, queries: Mapping[tuple[str, int], OffsetSpec | int]
    ) -> dict[tuple[str, int], OffsetAndTime]:
        """Look up offsets by name, or by a timestamp in milliseconds.

        Args:
            queries: For each (topic, partition), an `OffsetSpec` or a timestamp in milliseconds.
        """
        return await topics.offsets(self._calls, queries)

    async def trace_key(
        self,
        topic: str,
        key: bytes | str,
        *,
        groups: Sequence[str] = (),
        partition: int | None = None,
        before_offset: int | None = None,
        max_records: int = tracer.RECORDS,
        scan_bytes: int = tracer.SCAN_BYTES,
    ) -> KeyTrace:
        """Return a key's latest records, and their state in each group that reads the topic.

        Each of the result's `records` has `record`, and `groups` with a status by name. Its `state` is "ready",
        "behind", "in-progress", "retry", "dead", "finished" or "unknown", and its `detail` explains that. `unsearched`
        and `unknown_groups` say what was left out, and `notes()` says so in sentences. `scheduled` has the key's
        records that wait for their time, as in `list_scheduled`, or None if they are unknown. With `more_scheduled`,
        they are only the first ones.

        Args:
            topic: The name of the topic, which the client must be allowed to read.
            key: The whole key.
            groups: The groups to ask; by default all that the client may see.
            partition: Search only this partition.
            before_offset: With `partition`, search only the records before this offset.
            max_records: How many records to return, and how many scheduled ones; at most 100.
            scan_bytes: How much to read from the end of the topic; by default 64 MiB. Each retry log and dead-letter
                topic gets a quarter of that.
        """
        return await tracer.trace_key(
            self._calls,
            topic,
            key,
            groups=groups,
            partition=partition,
            before_offset=before_offset,
            max_records=max_records,
            scan_bytes=scan_bytes,
        )

    # Scheduled records.

    async def schedule(
        self,
        topic: str,
        name: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        headers: Sequence[Header] = (),
        deliver_at: datetime | None = None,
        delay: Duration | None = None,
        cron: str = "",
        time_zone: str = "",
        ttl: Duration | None = None,
    ) -> messaging_pb2.ScheduleResponse:
        """Publish a record later, or again and again, under a name. It replaces what waits under that name.

        Args:
            topic: The name of the topic.
            name: Its name within the topic.
            value: The value as bytes; None is a tombstone.
            key: The key, which selects the partition.
            headers: Pairs of a name and a value, which is bytes or None.
            deliver_at: When it is due, with a time zone.
            delay: The same as a duration: seconds, a timedelta, or text such as "5m".
            cron: When it is due again and again, as in "0 6 * * MON-FRI". The same schedule again changes nothing.
            time_zone: For `cron`, as in "Europe/Berlin"; by default UTC.
            ttl: Workers skip the record this long after it was due.
        """
        record = scheduled.new_record(value, key, headers)
        request = messaging_pb2.ScheduleRequest(topic=topic, name=name, record=record, cron=cron, time_zone=time_zone)
        return await scheduled.schedule(self._view, request, deliver_at, delay, ttl)

    async def cancel_scheduled(
        self, topic: str, name: str = "", *, id_: str = "", all_: bool = False
    ) -> messaging_pb2.CancelScheduledResponse:
        """Cancel records that wait for their time. Those that the response calls cancelled never appear.

        Args:
            topic: The name of the topic.
            name: The name of a record.
            id_: Instead, an id from `list_scheduled` or `schedule`.
            all_: Instead, everything that waits for the topic.
        """
        request = messaging_pb2.CancelScheduledRequest(topic=topic, name=name, id=id_, all=all_)
        return await scheduled.cancel(self._view, request)

    async def list_scheduled(
        self, topic: str, *, key: bytes | None = None, name: str = "", page_size: int = 100, page_token: str = ""
    ) -> messaging_pb2.ListScheduledResponse:
        """Return a page of the records that wait for a topic, the earliest first. Only the last page has no token.

        Args:
            topic: The name of the topic.
            key: Only records with this key.
            name: Only records with this name.
            page_size: The most records to return, up to 500.
            page_token: The `next_page_token` of the previous page.
        """
        request = messaging_pb2.ListScheduledRequest(
            topic=topic, key=key, name=name, page_size=page_size, page_token=page_token
        )
        return await scheduled.ask(self._view, lambda stub: stub.ListScheduled, request)

    async def count_scheduled(self, topics: Sequence[str] = ()) -> list[messaging_pb2.ScheduledCount]:
        """Count the records that wait for topics. Those without any are left out.

        Args:
            topics: The topics; by default all.
        """
        request = messaging_pb2.CountScheduledRequest(topics=topics)
        return list((await scheduled.ask(self._view, lambda stub: stub.CountScheduled, request)).topics)

    # Transactions.

    async def transactions(self) -> list[pb.DescribedTransaction]:
        """Return all transactional ids without their partitions, the oldest open transaction first."""
        return await transactions.transactions(self._calls)

    async def describe_transaction(self, transactional_id: str) -> pb.DescribedTransaction:
        """Return the state of a transactional id, with the partitions of its open transaction.

        Args:
            transactional_id: The id that the producer was created with.
        """
        request = pb.DescribeTransactionRequest(transactional_id=transactional_id)
        return (await self._calls.ask(lambda stub: stub.DescribeTransaction, request)).transaction

    async def abort_transaction(self, transaction: pb.DescribedTransaction) -> None:
        """Abort a transaction, and fence its producer. This is refused if it is no longer ongoing.

        Args:
            transaction: A result of `transactions` or `describe_transaction`.
        """
        request = pb.AbortTransactionRequest(
            transactional_id=transaction.transactional_id,
            producer_id=transaction.producer_id,
            producer_epoch=transaction.producer_epoch,
            start_ms=transaction.start_ms,
        )
        await self._calls.ask(lambda stub: stub.AbortTransaction, request)

    async def hanging_transactions(self) -> list[pb.OpenTransaction]:
        """Return the open transactions that no coordinator knows, in all partitions that have a leader."""
        return await transactions.hanging_transactions(self._calls)

    async def abort_hanging_transaction(self, topic: str, partition: int, start_offset: int) -> None:
        """Abort a transaction that no coordinator knows. This is refused for any other.

        Args:
            topic: The name of the topic.
            partition: The number of the partition.
            start_offset: The offset at which it begins, as `hanging_transactions` lists it.
        """
        request = pb.AbortHangingTransactionRequest(topic=topic, partition=partition, start_offset=start_offset)
        leader = await self._calls.leader(topic, partition)
        await self._calls.ask(lambda stub: stub.AbortHangingTransaction, request, node_id=leader)

    async def group_positions(
        self, node_id: int, group_id: str, offsets: Mapping[tuple[str, int], int]
    ) -> list[pb.DescribedGroupPosition]:
        """Return which records and open transactions follow a group's offsets.

        Args:
            node_id: The node to ask: the partitions' leader, or the group's coordinator.
            group_id: The id of the consumer group.
            offsets: The group's offsets by (topic, partition).
        """
        return await transactions.group_positions(self._calls, node_id, group_id, offsets)

    # Consumer groups and share groups.

    async def coordinator(self, group_id: str) -> int:
        """Return the node that coordinates a group.

        Args:
            group_id: The id of the group.
        """
        return await find_coordinator(self._view, group_id)

    async def groups(self, states: Sequence[str] = (), types: Sequence[str] = ()) -> list[groups_pb2.ListedGroup]:
        """Return groups, sorted by name. The groups of a fenced broker have moved to other coordinators.

        Args:
            states: Return only groups in these states, such as "Stable".
            types: Return only groups of these types, such as "consumer".

        Raises:
            NoBrokerError: A broker that is not fenced does not respond. Only it knows its groups.
        """
        return await list_groups(self._view, states, types)

    async def describe_group(self, group_id: str) -> groups_pb2.DescribedGroup:
        """Return a group's state, assignor and members.

        Args:
            group_id: The id of the group.

        Raises:
            BrokerError: With GROUP_ID_NOT_FOUND, the group does not exist.
        """
        return await groups.describe_group(self._calls, group_id)

    async def describe_queue(self, group_id: str) -> groups_pb2.DescribeQueueResponse:
        """Return how many jobs of a group are ready, in progress, waiting for a retry or dead, and who has which.

        A figure that is unknown at the moment is absent.

        Args:
            group_id: The id of the group.
        """
        return await groups.describe_queue(self._calls, group_id)

    async def pause_group(self, group_id: str, duration: Duration | None = None) -> groups_pb2.GroupPause:
        """Hand out no further jobs to a group's workers. Jobs in progress can finish.

        Args:
            group_id: A group that uses Pull, Consume or handlers.
            duration: When the pause ends by itself, such as "30m". With None, it lasts until `resume_group`.

        Raises:
            BrokerError: With NON_EMPTY_GROUP, the group has members that would ignore the pause.
        """
        return await groups.pause_group(self._calls, group_id, duration)

    async def resume_group(self, group_id: str) -> groups_pb2.GroupPause | None:
        """End a group's pause, and return it. Returns None if the group was not paused.

        Args:
            group_id: The id of the group.
        """
        return await groups.resume_group(self._calls, group_id)

    async def limit_group(
        self, group_id: str, *, max_deliveries_per_second: int | None = None, max_in_progress: int | None = None
    ) -> None:
        """Limit all workers of a group together. None keeps a limit, and -1 removes it.

        Args:
            group_id: A group that uses Pull. It need not exist yet.
            max_deliveries_per_second: The most jobs that are handed out in any second.
            max_in_progress: The most jobs that workers hold at a time.

        Raises:
            BrokerError: With NON_EMPTY_GROUP, the group has members that would ignore the limits.
        """
        await groups.limit_group(self._calls, group_id, max_deliveries_per_second, max_in_progress)

    async def plan_purge(self, group_id: str, topic: str | None = None) -> groups_pb2.PlanPurgeResponse:
        """Count the jobs that `purge_group` would finish. This changes nothing.

        Args:
            group_id: A group that uses Pull, Consume or handlers.
            topic: One of its topics, or None for all.

        Raises:
            BrokerError: With NON_EMPTY_GROUP, the group has members that would ignore the purge.
        """
        return await groups.plan_purge(self._calls, group_id, topic)

    async def purge_group(self, group_id: str, plan: groups_pb2.PlanPurgeResponse) -> None:
        """Finish a group's waiting jobs and retries without running them. Jobs in progress are not retried.

        Args:
            group_id: The id of the group.
            plan: From `plan_purge`. No job that was published after it is touched.
        """
        await groups.purge_group(self._calls, group_id, plan)

    async def delete_group(self, group_id: str) -> dict[str, str]:
        """Delete a group without members, with its offsets and the retry logs in which nothing waits.

        Args:
            group_id: The id of the group.

        Returns:
            The group's topics that stay, each with the reason.
        """
        return await groups.delete_group(self._calls, group_id)

    async def group_offsets(
        self, group_id: str, partitions: Collection[TopicPartition] | None = None
    ) -> dict[TopicPartition, OffsetAndMetadata | None]:
        """Return a group's committed offsets, None for partitions without one.

        For a share group, return its start offsets, and None also where one is unavailable at the moment.

        Args:
            group_id: The id of the group.
            partitions: The partitions; by default all that have an offset.
        """
        return await groups.group_offsets(self._calls, group_id, partitions)

    async def alter_group_offsets(
        self, group_id: str, offsets: Mapping[tuple[str, int], int | OffsetAndMetadata]
    ) -> None:
        """Commit offsets for a group without members, or reset the start offsets of such a share group.

        Args:
            group_id: The id of the group.
            offsets: The next offset to read, by (topic, partition).

        Raises:
            BrokerError: With UNKNOWN_MEMBER_ID or NON_EMPTY_GROUP, the group has members.
        """
        await groups.alter_group_offsets(self._calls, group_id, offsets)

    async def delete_group_offsets(
        self, group_id: str, partitions: Sequence[tuple[str, int]]
    ) -> dict[TopicPartition, BrokerError | None]:
        """Delete committed offsets. Each deletion succeeds or fails independently.

        Args:
            group_id: The id of the group.
            partitions: Pairs of a topic and a partition number. For a share group, name whole topics.

        Returns:
            The error of each partition, or None. It is GROUP_SUBSCRIBED_TO_TOPIC while a member reads the partition.
        """
        return await groups.delete_group_offsets(self._calls, group_id, partitions)

    async def remove_members(self, group_id: str, members: Sequence[groups_pb2.LeavingMember]) -> None:
        """Remove members from a group.

        Args:
            group_id: The id of the group.
            members: The members; static ones by their instance id.

        Raises:
            BrokerError: The first failure.
        """
        await groups.remove_members(self._calls, group_id, members)

    # The metadata quorum and its nodes.

    async def unregister_broker(self, node_id: int) -> None:
        """Remove a broker that is permanently lost. Refused while it is alive, has a vote, or holds the last copy of
        acknowledged records.

        Args:
            node_id: The id of the node.
        """
        await self._calls.ask(lambda stub: stub.UnregisterBroker, pb.UnregisterBrokerRequest(node_id=node_id))

    async def describe_quorum(self) -> pb.DescribeQuorumResponse:
        """Describe the metadata quorum, as seen by its leader."""
        return await self._calls.ask(lambda stub: stub.DescribeQuorum, pb.DescribeQuorumRequest())

    async def add_voter(self, node_id: int) -> None:
        """Make a running node a voter. Waits until it has caught up with the metadata log.

        Args:
            node_id: The id of the node.
        """
        await self._calls.ask(lambda stub: stub.AddVoter, pb.AddVoterRequest(node_id=node_id), QUORUM_TIMEOUT_S)

    async def remove_voter(self, node_id: int) -> None:
        """Remove a node from the quorum.

        Args:
            node_id: The id of the node.
        """
        await self._calls.ask(lambda stub: stub.RemoveVoter, pb.RemoveVoterRequest(node_id=node_id), QUORUM_TIMEOUT_S)

    async def transfer_quorum_leadership(self, node_id: int = -1) -> int:
        """Transfer the quorum's leadership to another voter.

        Args:
            node_id: The voter; -1 for the one with the most complete log.

        Returns:
            The id of the new leader.
        """
        request = pb.TransferLeadershipRequest(node_id=node_id)
        reply = await self._calls.ask(lambda stub: stub.TransferLeadership, request, QUORUM_TIMEOUT_S)
        return reply.leader_id

    async def stop_obstacle(self, node_id: int) -> str:
        """Return what a node would wait for after SIGTERM; "" if the cluster can spare it now.

        Args:
            node_id: The id of the node.
        """
        return (
            await self._calls.ask(lambda stub: stub.CheckSafeToStop, pb.CheckSafeToStopRequest(node_id=node_id))
        ).obstacle

    async def update_metadata_level(self, level: int) -> int:
        """Raise the metadata level, which cannot be undone.

        Args:
            level: The new level.

        Returns:
            The level afterwards.
        """
        reply = await self._calls.ask(lambda stub: stub.UpdateMetadataLevel, pb.UpdateMetadataLevelRequest(level=level))
        return reply.level

    # Quotas, ACLs and users.

    async def client_quotas(
        self, names: Mapping[str, str | None] | None = None, *, any_of: Sequence[str] = (), strict: bool = False
    ) -> list[pb.ClientQuota]:
        """Return the quotas of matching entities, by default of all.

        Args:
            names: Exact names by kind, such as `{"user": "ann"}`. The name None stands for the default quota.
            any_of: Kinds that match any name.
            strict: Exclude entities that also have a kind that was not requested.
        """
        return await access.client_quotas(self._calls, names, any_of, strict)

    async def alter_client_quotas(
        self, entity: Mapping[str, str | None], *, set_: Mapping[str, float] | None = None, unset: Sequence[str] = ()
    ) -> None:
        """Set and unset the quotas of an entity, atomically.

        Args:
            entity: Names by kind, such as `{"user": "ann", "client-id": None}`. None is the default for users or
                clients without their own quota.
            set_: The new values: producer_byte_rate and consumer_byte_rate, in bytes per second on each node;
                request_percentage; controller_mutation_rate, in partitions per second. An entity such as `{"ip":
                "10.0.0.7"}` has only connection_creation_rate, in connections per second.
            unset: The keys to remove, so that their defaults apply.
        """
        await access.alter_client_quotas(self._calls, entity, set_, unset)

    async def acls(self, matching: pb.Acl | None = None) -> list[pb.Acl]:
        """Return ACLs.

        Args:
            matching: A filter, whose empty fields match every value; by default all ACLs match.
        """
        return list(
            (await self._calls.ask(lambda stub: stub.DescribeAcls, pb.DescribeAclsRequest(filter=matching))).acls
        )

    async def create_acls(self, acls: Sequence[pb.Acl]) -> None:
        """Create ACLs; existing ones stay.

        Args:
            acls: The ACLs. `ottla.client.security.acl_roles` returns the usual ones.
        """
        await self._calls.ask(lambda stub: stub.CreateAcls, pb.CreateAclsRequest(acls=acls))

    async def delete_acls(self, filters: Sequence[pb.Acl]) -> list[pb.Acl]:
        """Delete the ACLs that match any of the filters, and return them.

        Args:
            filters: ACLs whose empty fields match every value. A filter without fields matches all.
        """
        return list((await self._calls.ask(lambda stub: stub.DeleteAcls, pb.DeleteAclsRequest(filters=filters))).acls)

    async def explain_access(
        self, principal: str, operation: str, kind: pb.AclResourceType.ValueType, name: str, *, host: str = ""
    ) -> pb.ExplainAccessResponse:
        """Return whether a principal may perform an operation, and which ACL or setting decides.

        Args:
            principal: The principal, such as "User:ann".
            operation: The operation, such as "read".
            kind: The type of the resource.
            name: The name of the resource.
            host: The client's IP address. Without it, only ACLs for all hosts count.

        Raises:
            ValueError: The operation is unknown.
        """
        request = pb.ExplainAccessRequest(
            principal=principal, host=host, operation=acl_operation(operation), resource_type=kind, resource_name=name
        )
        return await self._calls.ask(lambda stub: stub.ExplainAccess, request)

    async def users(self, names: Sequence[str] = ()) -> list[pb.ScramUser]:
        """Return users with their SCRAM mechanisms.

        Args:
            names: The users; by default all.

        Raises:
            BrokerError: One of them does not exist.
        """
        return await access.users(self._calls, names)

    async def set_password(
        self,
        user: str,
        password: str,
        *,
        mechanisms: Sequence[str] = tuple(MECHANISMS),
        iterations: int = ITERATIONS_MIN,
        keep_sessions: bool = False,
    ) -> None:
        """Create a user, or replace its password.

        Args:
            user: The user's name.
            password: The password. Only its salted hash is sent.
            mechanisms: The SCRAM mechanisms that get this password.
            iterations: The rounds of the hash, from 4096 to 16384.
            keep_sessions: Do not end the user's open connections and streams.

        Raises:
            ValueError: An argument is invalid.
        """
        await access.set_password(self._calls, user, password, mechanisms, iterations, keep_sessions=keep_sessions)

    async def delete_user(self, user: str, *, mechanisms: Sequence[str] = ()) -> None:
        """Delete a user's credentials. Its ACLs stay.

        Args:
            user: The user's name.
            mechanisms: The SCRAM mechanisms; by default all.
        """
        await access.delete_user(self._calls, user, mechanisms)

    # Backups and restores.

    async def backup_status(self) -> pb.DescribeBackupResponse:
        """Return the last restore point, what is left of a restore, and what fails."""
        return await self._calls.ask(lambda stub: stub.DescribeBackup, pb.DescribeBackupRequest())

    async def restore_points(
        self, url: str = "", *, cluster_id: str = "", at_ms: int | None = None, topic: str = ""
    ) -> pb.ListRestorePointsResponse:
        """List restore points, oldest first.

        Args:
            url: The URL of the object store; by default the cluster's own.
            cluster_id: List only those of this cluster.
            at_ms: Leave out those after this time, in milliseconds since the epoch.
            topic: List only the newest one of each topic that had this name.
        """
        request = pb.ListRestorePointsRequest(url=url, cluster_id=cluster_id, at_ms=at_ms, topic=topic)
        return await self._calls.ask(lambda stub: stub.ListRestorePoints, request, STORE_TIMEOUT_S)

    async def create_restore_point(self, timeout_s: float = 60.0) -> pb.RestorePoint:
        """Write a restore point with everything that is committed now.

        Args:
            timeout_s: How long to wait for it.
        """
        reply = await self._calls.ask(lambda stub: stub.CreateRestorePoint, pb.CreateRestorePointRequest(), timeout_s)
        raise_error(reply)
        return reply.restore_point

    async def verify_restore_point(
        self, key: str, url: str = "", *, on_progress: Callable[[int], None] = lambda _: None
    ) -> list[str]:
        """Read a restore point back from its store.

        Args:
            key: The restore point's key, as `restore_points` lists it.
            url: The URL of the object store; by default the cluster's own.
            on_progress: Is called with the size of each verified part, in bytes.

        Returns:
            Its missing and damaged objects.
        """
        return await backups.verify_restore_point(self._calls, key, url, on_progress)

    async def restore(
        self,
        url: str = "",
        *,
        cluster_id: str = "",
        at_ms: int | None = None,
        topic: str = "",
        new_name: str = "",
        validate_only: bool = False,
        topic_id: str = "",
        partial: bool | None = None,
        keep_in_store: bool = False,
        allow_insecure: bool = False,
    ) -> pb.RestoreResponse:
        """Fill an empty cluster, or restore one topic. This returns when the topics exist; see `backup_status`.

        Args:
            url: The URL of the object store; by default the cluster's own.
            cluster_id: The source cluster. It is needed if several use the store.
            at_ms: Use the newest restore point up to this time, in milliseconds since the epoch.
            topic: The topic to restore; by default everything.
            new_name: Another name for the restored topic.
            validate_only: Only check the request, and change nothing.
            topic_id: It is needed if several topics had that name.
            partial: It is needed if the newest restore point is partial. True selects it, False the newest complete
                one.
            keep_in_store: Let topics serve without a download. The object store then has the only copy of their
                restored records.
            allow_insecure: It is needed if the source checked ACLs and this cluster does not. Every client can then
                read the restored records.
        """
        request = pb.RestoreRequest(
            url=url,
            cluster_id=cluster_id,
            at_ms=at_ms,
            topic=topic,
            new_name=new_name,
            validate_only=validate_only,
            topic_id=topic_id,
            partial=partial,
            keep_in_store=keep_in_store,
            allow_insecure=allow_insecure,
        )
        return await self._calls.ask(lambda stub: stub.Restore, request, STORE_TIMEOUT_S)

    async def accept_remote_loss(self, loss: pb.RemoteLoss) -> None:
        """Give up records that the object store has lost, so that readers skip their offsets.

        Args:
            loss: One of the losses that `backup_status` lists.
        """
        await self._calls.ask(lambda stub: stub.AcceptRemoteLoss, pb.AcceptRemoteLossRequest(loss=loss))

    # The data directory of a node: logs, stray logs and damage.

    async def log_dir(
        self, node_id: int, topics: Sequence[str] = (), *, retention: pb.Retention | None = None
    ) -> pb.DescribeLogDirsResponse:
        """Describe the logs in a node's data directory.

        Args:
            node_id: The id of the node.
            topics: The topics; by default all.
            retention: Also say how much space these settings would free.
        """
        await self._calls.view.refresh([])
        request = pb.DescribeLogDirsRequest(topics=topics, retention=retention)
        return await self._calls.ask(lambda stub: stub.DescribeLogDirs, request, node_id=node_id)

    async def read_stray_log(self, node_id: int, folder: str, offset: int) -> bytes:
        """Read record batches of a stray log.

        Args:
            node_id: The id of the node.
            folder: The stray log's folder, as `log_dir` lists it.
            offset: An offset in the first batch to return.

        Returns:
            The encoded batches; empty at the end.
        """
        request = pb.ReadStrayLogRequest(folder=folder, offset=offset)
        reply = await self._calls.ask_node(lambda stub: stub.ReadStrayLog, request, node_id)
        return reply.batches

    async def delete_stray_log(self, node_id: int, folder: str) -> None:
        """Permanently delete a stray log of a node.

        Args:
            node_id: The id of the node.
            folder: The stray log's folder, as `log_dir` lists it.
        """
        await self._calls.ask_node(lambda stub: stub.DeleteStrayLog, pb.DeleteStrayLogRequest(folder=folder), node_id)

    async def start_scrub(self, node_id: int) -> pb.ScrubResponse:
        """Make a node read all its logs now, to find damage. A scrub that is running begins again.

        Args:
            node_id: The id of the node.
        """
        return await self._calls.ask_node(lambda stub: stub.Scrub, pb.ScrubRequest(start=True), node_id)

    async def scrub_progress(self, node_id: int) -> pb.ScrubResponse:
        """Describe the current or the last scrub of a node.

        Args:
            node_id: The id of the node.
        """
        return await self._calls.ask_node(lambda stub: stub.Scrub, pb.ScrubRequest(start=False), node_id)

    async def accept_loss(self, topic: str, partition: int, first_offset: int, last_offset: int) -> None:
        """Give up damaged records of which no replica has an intact copy, so that consumers skip them.

        The offsets must be exactly those of a damaged range that `log_dir` lists for the partition's leader.

        Args:
            topic: The name of the topic.
            partition: The number of the partition.
            first_offset: The first damaged offset.
            last_offset: The last damaged offset, inclusive.
        """
        request = pb.AcceptLossRequest(
            topic=topic, partition=partition, first_offset=first_offset, last_offset=last_offset
        )
        leader = await self._calls.leader(topic, partition)
        await self._calls.ask(lambda stub: stub.AcceptLoss, request, REPAIR_TIMEOUT_S, leader)
