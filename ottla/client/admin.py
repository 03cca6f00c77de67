"""The administration client: topics, settings, offsets, groups, transactions, ACLs, users, cluster and quorum."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from types import TracebackType
from typing import Protocol, Self, TypeVar

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError
from ottla.client.group_admin import GroupAdmin
from ottla.client.log_dir_admin import TIMEOUT_S, LogDirAdmin
from ottla.client.offsets import OffsetAndTime, OffsetSpec, find_offsets
from ottla.client.retrying import retry_while_unavailable
from ottla.client.security.acl_roles import acl_operation
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.client.security.passwords import ITERATIONS_MIN, MECHANISMS, salted_credential, scram_mechanism
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import admin_pb2_grpc, common_pb2

QUORUM_TIMEOUT_S = 40.0
STORE_TIMEOUT_S = 300.0

Reply = TypeVar("Reply")


class Admin(GroupAdmin, LogDirAdmin):
    """Administers a cluster: `async with Admin("host:port") as admin`. Results are ottla.v1 messages.

    Every method raises BrokerError if the cluster rejects the request, and NoBrokerError if no node responds.
    """

    def __init__(self, bootstrap: BootstrapOrConfig = None) -> None:
        self._view = ClusterView(bootstrap)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections."""
        await self._view.close_channels()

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
        """Create a topic. -1 uses the cluster's default. assignments: replicas of partition 0, 1, ..."""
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
        reply = await self._ask(lambda stub, timeout: stub.CreateTopics(request, timeout=timeout))
        _raise(reply.topics[0])
        return reply.topics[0]

    async def delete_topic(self, name: str) -> None:
        """Permanently delete a topic and its records."""
        request = pb.DeleteTopicsRequest(names=[name])
        reply = await self._ask(lambda stub, timeout: stub.DeleteTopics(request, timeout=timeout))
        _raise(reply.topics[0])

    async def create_partitions(self, topic: str, total_count: int) -> None:
        """Increase the number of partitions to `total_count`."""
        request = pb.CreatePartitionsRequest(topic=topic, total_count=total_count)
        await self._ask(lambda stub, timeout: stub.CreatePartitions(request, timeout=timeout))

    async def topics(self, names: Sequence[str] = ()) -> list[pb.Topic]:
        """Return the named topics, or all. Raises BrokerError for a missing topic."""
        request = pb.GetMetadataRequest(topics=names)
        reply = await self._ask(lambda stub, timeout: stub.GetMetadata(request, timeout=timeout))
        for topic in reply.topics:
            _raise(topic)
        return list(reply.topics)

    async def describe_cluster(self) -> pb.DescribeClusterResponse:
        """Return the brokers, the controller and the metadata level."""
        request = pb.DescribeClusterRequest()
        return await self._ask(lambda stub, timeout: stub.DescribeCluster(request, timeout=timeout))

    async def topic_configs(self, topic: str) -> list[pb.ConfigEntry]:
        """Return all settings of a topic with their values and sources."""
        return await self.configs(pb.ConfigResource(type=pb.RESOURCE_TYPE_TOPIC, name=topic))

    async def configs(self, resource: pb.ConfigResource) -> list[pb.ConfigEntry]:
        """Return all settings of a topic, broker, group or client metrics subscription, with their values and sources.

        A request about a broker goes to that broker, because only it knows its file and environment.
        """
        node_id = None
        if resource.type == pb.RESOURCE_TYPE_BROKER and resource.name.isdigit():
            await self._view.refresh([])
            node_id = int(resource.name) if int(resource.name) in self._view.addresses else None
        request = pb.DescribeConfigsRequest(resources=[resource])
        reply = await self._ask(lambda stub, timeout: stub.DescribeConfigs(request, timeout=timeout), node_id=node_id)
        _raise(reply.resources[0])
        return list(reply.resources[0].entries)

    async def alter_configs(
        self, resource: pb.ConfigResource, *, set_: Mapping[str, str] | None = None, unset: Sequence[str] = ()
    ) -> None:
        """Set and unset settings of a topic, broker, group or client metrics subscription, atomically."""
        change = pb.ConfigChange(resource=resource, set=set_ or {}, unset=unset)
        request = pb.AlterConfigsRequest(changes=[change])
        reply = await self._ask(lambda stub, timeout: stub.AlterConfigs(request, timeout=timeout))
        _raise(reply.resources[0])

    async def alter_topic_configs(
        self, topic: str, *, set_: Mapping[str, str] | None = None, unset: Sequence[str] = ()
    ) -> None:
        """Set and unset settings of a topic, atomically."""
        resource = pb.ConfigResource(type=pb.RESOURCE_TYPE_TOPIC, name=topic)
        await self.alter_configs(resource, set_=set_, unset=unset)

    async def config_resources(self, kind: pb.ResourceType.ValueType) -> list[str]:
        """Return the names of configurable resources: all topics and brokers, and the groups and subscriptions with
        settings.
        """
        request = pb.ListConfigResourcesRequest(types=[kind])
        reply = await self._ask(lambda stub, timeout: stub.ListConfigResources(request, timeout=timeout))
        return [each.name for each in reply.resources]

    async def client_quotas(
        self, names: Mapping[str, str | None] | None = None, *, any_of: Sequence[str] = (), strict: bool = False
    ) -> list[pb.ClientQuota]:
        """Return the quotas of matching entities, by default of all.

        names: `{"user": "ann"}` or `{"client-id": None}`; None is the default quota. any_of: kinds that match any name.
        strict: exclude entities that also have a kind that was not requested.
        """
        components = [
            pb.ClientQuotaComponent(
                kind=kind, match=pb.QUOTA_MATCH_DEFAULT if name is None else pb.QUOTA_MATCH_EXACT, name=name
            )
            for kind, name in (names or {}).items()
        ]
        components += [pb.ClientQuotaComponent(kind=kind, match=pb.QUOTA_MATCH_ANY) for kind in any_of]
        request = pb.DescribeClientQuotasRequest(components=components, strict=strict)
        reply = await self._ask(lambda stub, timeout: stub.DescribeClientQuotas(request, timeout=timeout))
        return list(reply.quotas)

    async def alter_client_quotas(
        self, entity: Mapping[str, str | None], *, set_: Mapping[str, float] | None = None, unset: Sequence[str] = ()
    ) -> None:
        """Set and unset quotas of `{"client-id": "loader"}` or `{"user": "ann", "client-id": None}`, atomically.

        None is the default for users or clients without their own quota. Keys: producer_byte_rate, consumer_byte_rate,
        in bytes per second on each node; request_percentage; controller_mutation_rate, in partitions per second.
        The entity `{"ip": "10.0.0.7"}` has only connection_creation_rate, in connections per second.
        """
        change = pb.ClientQuotaChange(
            entity=[pb.ClientQuotaPart(kind=kind, name=name) for kind, name in entity.items()],
            set=set_ or {},
            unset=unset,
        )
        request = pb.AlterClientQuotasRequest(changes=[change])
        reply = await self._ask(lambda stub, timeout: stub.AlterClientQuotas(request, timeout=timeout))
        _raise(reply.quotas[0])

    async def delete_records(self, topic: str, partition: int, before_offset: int = -1) -> int:
        """Delete the records before an offset (-1: all committed ones). Returns the new log start offset."""
        request = pb.DeleteRecordsRequest(
            partitions=[pb.RecordsToDelete(topic=topic, partition=partition, before_offset=before_offset)]
        )
        reply = await self._view.call(
            lambda stub, timeout: stub.DeleteRecords(request, timeout=timeout),
            timeout_s=TIMEOUT_S,
            node_id=await self._leader(topic, partition),
        )
        _raise(reply.partitions[0])
        return reply.partitions[0].log_start_offset

    async def elect_leaders(
        self, partitions: Sequence[tuple[str, int]] = (), *, unclean: bool = False
    ) -> list[pb.ElectedLeader]:
        """Elect the preferred leaders of partitions, by default of all. With `unclean`, elect any live replica if no
        eligible one is left, which loses records.
        """
        request = pb.ElectLeadersRequest(
            type=pb.ELECTION_TYPE_UNCLEAN if unclean else pb.ELECTION_TYPE_UNSPECIFIED,
            partitions=[common_pb2.TopicPartition(topic=topic, partition=partition) for topic, partition in partitions],
        )
        reply = await self._ask(lambda stub, timeout: stub.ElectLeaders(request, timeout=timeout))
        return list(reply.partitions)

    async def reassign(self, topic: str, partition: int, replicas: Sequence[int]) -> None:
        """Move a partition to other brokers. An empty list cancels an ongoing move."""
        _raise((await self.reassign_many({(topic, partition): replicas}))[0])

    async def reassign_many(self, moves: Mapping[tuple[str, int], Sequence[int]]) -> list[pb.AlteredReassignment]:
        """Move partitions to other brokers. Each move succeeds or fails independently. An empty list cancels an ongoing
        move.
        """
        request = pb.AlterPartitionReassignmentsRequest(
            reassignments=[
                pb.Reassignment(topic=topic, partition=partition, replicas=replicas)
                for (topic, partition), replicas in moves.items()
            ]
        )
        reply = await self._ask(lambda stub, timeout: stub.AlterPartitionReassignments(request, timeout=timeout))
        return list(reply.partitions)

    async def reassignments(self) -> list[pb.OngoingReassignment]:
        """Return the ongoing moves."""
        request = pb.ListPartitionReassignmentsRequest()
        reply = await self._ask(lambda stub, timeout: stub.ListPartitionReassignments(request, timeout=timeout))
        return list(reply.reassignments)

    async def offsets(
        self, queries: Mapping[tuple[str, int], OffsetSpec | int]
    ) -> dict[tuple[str, int], OffsetAndTime]:
        """Look up offsets by name, or by a timestamp in milliseconds."""
        await self._view.refresh(sorted({topic for topic, _ in queries}))
        return await find_offsets(self._view, queries)

    async def transactions(self) -> list[pb.DescribedTransaction]:
        """Return all transactional ids without their partitions, the oldest open transaction first."""
        request = pb.ListTransactionsRequest()
        replies = await self._ask_all(lambda stub, timeout: stub.ListTransactions(request, timeout=timeout))
        by_id = {listed.transactional_id: listed for reply in replies for listed in reply.transactions}
        return sorted(by_id.values(), key=lambda listed: (-listed.age_ms, listed.transactional_id))

    async def describe_transaction(self, transactional_id: str) -> pb.DescribedTransaction:
        """Return the state of a transactional id, with the partitions of its open transaction."""
        request = pb.DescribeTransactionRequest(transactional_id=transactional_id)
        return (await self._ask(lambda stub, timeout: stub.DescribeTransaction(request, timeout=timeout))).transaction

    async def abort_transaction(self, transaction: pb.DescribedTransaction) -> None:
        """Abort a listed or described transaction, and fence its producer. Refused if it is no longer ongoing."""
        request = pb.AbortTransactionRequest(
            transactional_id=transaction.transactional_id,
            producer_id=transaction.producer_id,
            producer_epoch=transaction.producer_epoch,
            start_ms=transaction.start_ms,
        )
        await self._ask(lambda stub, timeout: stub.AbortTransaction(request, timeout=timeout))

    async def hanging_transactions(self) -> list[pb.OpenTransaction]:
        """Return the open transactions that no coordinator knows, in all partitions that have a leader."""
        request = pb.FindHangingTransactionsRequest()
        replies = await self._ask_all(lambda stub, timeout: stub.FindHangingTransactions(request, timeout=timeout))
        hanging = (transaction for reply in replies for transaction in reply.transactions)
        return sorted(hanging, key=lambda transaction: (transaction.topic, transaction.partition))

    async def abort_hanging_transaction(self, topic: str, partition: int, start_offset: int) -> None:
        """Abort the transaction that begins at an offset. Refused unless it hangs."""
        request = pb.AbortHangingTransactionRequest(topic=topic, partition=partition, start_offset=start_offset)
        leader = await self._leader(topic, partition)
        await self._ask(lambda stub, timeout: stub.AbortHangingTransaction(request, timeout=timeout), node_id=leader)

    async def group_positions(
        self, node_id: int, group_id: str, offsets: Mapping[tuple[str, int], int]
    ) -> list[pb.DescribedGroupPosition]:
        """Ask a leader, or the group's coordinator, which records and open transactions follow a group's offsets."""
        await self._find(node_id)
        request = pb.DescribeGroupPositionsRequest(group_id=group_id)
        for (topic, partition), offset in offsets.items():
            request.positions.add(topic=topic, partition=partition, offset=offset)
        reply = await self._ask(
            lambda stub, timeout: stub.DescribeGroupPositions(request, timeout=timeout), node_id=node_id
        )
        return list(reply.positions)

    async def unregister_broker(self, node_id: int) -> None:
        """Remove a broker that is permanently lost. Refused while it is alive, has a vote, or holds the last copy of
        acknowledged records.
        """
        request = pb.UnregisterBrokerRequest(node_id=node_id)
        await self._ask(lambda stub, timeout: stub.UnregisterBroker(request, timeout=timeout))

    async def describe_quorum(self) -> pb.DescribeQuorumResponse:
        """Describe the metadata quorum, as seen by its leader."""
        request = pb.DescribeQuorumRequest()
        return await self._ask(lambda stub, timeout: stub.DescribeQuorum(request, timeout=timeout))

    async def add_voter(self, node_id: int) -> None:
        """Make a running node a voter. Waits until it has caught up with the metadata log."""
        request = pb.AddVoterRequest(node_id=node_id)
        await self._ask(lambda stub, timeout: stub.AddVoter(request, timeout=timeout), QUORUM_TIMEOUT_S)

    async def remove_voter(self, node_id: int) -> None:
        """Remove a node from the quorum."""
        request = pb.RemoveVoterRequest(node_id=node_id)
        await self._ask(lambda stub, timeout: stub.RemoveVoter(request, timeout=timeout), QUORUM_TIMEOUT_S)

    async def transfer_quorum_leadership(self, node_id: int = -1) -> int:
        """Transfer the quorum's leadership to a voter (-1: the one with the most complete log). Returns the new
        leader.
        """
        request = pb.TransferLeadershipRequest(node_id=node_id)
        reply = await self._ask(
            lambda stub, timeout: stub.TransferLeadership(request, timeout=timeout), QUORUM_TIMEOUT_S
        )
        return reply.leader_id

    async def stop_obstacle(self, node_id: int) -> str:
        """Return what a node would wait for after SIGTERM; "" if the cluster can spare it now."""
        request = pb.CheckSafeToStopRequest(node_id=node_id)
        return (await self._ask(lambda stub, timeout: stub.CheckSafeToStop(request, timeout=timeout))).obstacle

    async def update_metadata_level(self, level: int) -> int:
        """Raise the metadata level, which cannot be undone. Returns the level."""
        request = pb.UpdateMetadataLevelRequest(level=level)
        reply = await self._ask(lambda stub, timeout: stub.UpdateMetadataLevel(request, timeout=timeout))
        return reply.level

    async def backup_status(self) -> pb.DescribeBackupResponse:
        """Return the last restore point, what is left of a restore, and what fails."""
        return await self._ask(lambda stub, timeout: stub.DescribeBackup(pb.DescribeBackupRequest(), timeout=timeout))

    async def restore_points(
        self, url: str = "", *, cluster_id: str = "", at_ms: int | None = None, topic: str = ""
    ) -> pb.ListRestorePointsResponse:
        """List the restore points up to a time, oldest first. url: of the store; by default the cluster's own.

        topic: list only the newest one of each topic that had this name.
        """
        request = pb.ListRestorePointsRequest(url=url, cluster_id=cluster_id, at_ms=at_ms, topic=topic)
        return await self._ask(lambda stub, timeout: stub.ListRestorePoints(request, timeout=timeout), STORE_TIMEOUT_S)

    async def create_restore_point(self, timeout_s: float = 60.0) -> pb.RestorePoint:
        """Write a restore point with everything that is committed now."""
        request = pb.CreateRestorePointRequest()
        reply = await self._ask(lambda stub, timeout: stub.CreateRestorePoint(request, timeout=timeout), timeout_s)
        _raise(reply)
        return reply.restore_point

    async def verify_restore_point(
        self, key: str, url: str = "", *, on_progress: Callable[[int], None] = lambda _: None
    ) -> list[str]:
        """Read a restore point back, and return its missing and damaged objects. on_progress: gets each part's size."""
        request, problems = pb.VerifyRestorePointRequest(url=url, key=key), list[str]()
        while True:
            part = await self._ask(lambda stub, limit: stub.VerifyRestorePoint(request, timeout=limit), STORE_TIMEOUT_S)
            problems += part.problems
            on_progress(part.size_bytes)
            if not part.HasField("position"):
                return list(dict.fromkeys(problems))
            request.position.CopyFrom(part.position)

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
    ) -> pb.RestoreResponse:
        """Fill an empty cluster, or restore one topic. Returns when the topics exist; see `backup_status`.

        topic_id: needed if several topics had that name. partial: needed if the newest restore point is partial; False
        selects the newest complete one.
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
        )
        return await self._ask(lambda stub, timeout: stub.Restore(request, timeout=timeout), STORE_TIMEOUT_S)

    async def accept_remote_loss(self, loss: pb.RemoteLoss) -> None:
        """Give up one of the losses that `backup_status` lists, so that readers skip its offsets."""
        request = pb.AcceptRemoteLossRequest(loss=loss)
        await self._ask(lambda stub, timeout: stub.AcceptRemoteLoss(request, timeout=timeout))

    async def acls(self, matching: pb.Acl | None = None) -> list[pb.Acl]:
        """Return all ACLs, or those that match a filter, whose empty fields match every value."""
        request = pb.DescribeAclsRequest(filter=matching)
        return list((await self._ask(lambda stub, timeout: stub.DescribeAcls(request, timeout=timeout))).acls)

    async def create_acls(self, acls: Sequence[pb.Acl]) -> None:
        """Create ACLs; existing ones stay. `ottla.client.security.acl_roles` returns the usual ones."""
        request = pb.CreateAclsRequest(acls=acls)
        await self._ask(lambda stub, timeout: stub.CreateAcls(request, timeout=timeout))

    async def delete_acls(self, filters: Sequence[pb.Acl]) -> list[pb.Acl]:
        """Delete the ACLs that match any of the filters, and return them. A filter without fields matches all."""
        request = pb.DeleteAclsRequest(filters=filters)
        return list((await self._ask(lambda stub, timeout: stub.DeleteAcls(request, timeout=timeout))).acls)

    async def explain_access(
        self, principal: str, operation: str, kind: pb.AclResourceType.ValueType, name: str, *, host: str = ""
    ) -> pb.ExplainAccessResponse:
        """Return whether a principal may perform an operation, such as "read", and which ACL or setting decides.

        Raises ValueError for an unknown operation.
        """
        request = pb.ExplainAccessRequest(
            principal=principal, host=host, operation=acl_operation(operation), resource_type=kind, resource_name=name
        )
        return await self._ask(lambda stub, timeout: stub.ExplainAccess(request, timeout=timeout))

    async def users(self, names: Sequence[str] = ()) -> list[pb.ScramUser]:
        """Return the named users with their SCRAM mechanisms, or all. Raises BrokerError for a missing user."""
        request = pb.DescribeUserScramCredentialsRequest(users=names)
        reply = await self._ask(lambda stub, timeout: stub.DescribeUserScramCredentials(request, timeout=timeout))
        for user in reply.users:
            _raise(user)
        return list(reply.users)

    async def set_password(
        self,
        user: str,
        password: str,
        *,
        mechanisms: Sequence[str] = tuple(MECHANISMS),
        iterations: int = ITERATIONS_MIN,
    ) -> None:
        """Create a user, or replace its password for these mechanisms. Raises ValueError for invalid arguments."""
        credentials = [salted_credential(user, password, each, iterations) for each in mechanisms]
        await self._alter_user(pb.AlterUserScramCredentialsRequest(upsertions=credentials))

    async def delete_user(self, user: str, *, mechanisms: Sequence[str] = ()) -> None:
        """Delete a user's credentials for these mechanisms, by default all. Its ACLs stay."""
        numbers = [scram_mechanism(each) for each in mechanisms]
        numbers = numbers or [each.mechanism for each in (await self.users([user]))[0].credentials]
        deletions = [pb.ScramCredentialDeletion(user=user, mechanism=each) for each in numbers]
        await self._alter_user(pb.AlterUserScramCredentialsRequest(deletions=deletions))

    async def _alter_user(self, request: pb.AlterUserScramCredentialsRequest) -> None:
        reply = await self._ask(lambda stub, timeout: stub.AlterUserScramCredentials(request, timeout=timeout))
        for user in reply.users:
            _raise(user)

    async def _ask_all(
        self, attempt: Callable[["admin_pb2_grpc.AdminServiceAsyncStub", float], Awaitable[Reply]]
    ) -> list[Reply]:
        """Return the replies of all brokers that are not fenced."""

        async def ask_once() -> list[Reply]:
            brokers = (await self.describe_cluster()).brokers
            return [await self._ask(attempt, node_id=broker.node_id) for broker in brokers if not broker.fenced]

        await self._view.refresh([])
        return await retry_while_unavailable(self._view, [], ask_once)


class _HasError(Protocol):
    @property
    def error(self) -> common_pb2.Error: ...


def _raise(answer: _HasError) -> None:
    if answer.error.code or answer.error.message:
        raise BrokerError(answer.error)
