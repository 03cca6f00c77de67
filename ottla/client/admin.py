"""The administration client: topics, settings, offsets, groups, transactions, ACLs, users, cluster and quorum."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from types import TracebackType
from typing import Self, TypeVar

from ottla.client.admin_base import TIMEOUT_S, raise_error
from ottla.client.backup_admin import BackupAdmin
from ottla.client.cluster_view import ClusterView
from ottla.client.group_admin import GroupAdmin
from ottla.client.log_dir_admin import LogDirAdmin
from ottla.client.offsets import OffsetAndTime, OffsetSpec, find_offsets
from ottla.client.quorum_admin import QuorumAdmin
from ottla.client.retrying import retry_while_unavailable
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.client.security_admin import SecurityAdmin
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import admin_pb2_grpc, common_pb2

Reply = TypeVar("Reply")


class Admin(GroupAdmin, QuorumAdmin, SecurityAdmin, BackupAdmin, LogDirAdmin):
    """Administers a cluster: `async with Admin("host:port") as admin`. Results are ottla.v1 messages.

    Every method raises BrokerError if the cluster rejects the request, and NoBrokerError if no node responds.

    Args:
        bootstrap: The gRPC addresses of some nodes, as "host:port,host:port" or a list, or a `ClientConfig`. None uses
            `OTTLA_BOOTSTRAP`, the file in `OTTLA_CLIENT_CONFIG`, or a local cluster.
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
        await self._view.close()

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
        reply = await self._ask(lambda stub, timeout: stub.CreateTopics(request, timeout=timeout))
        raise_error(reply.topics[0])
        return reply.topics[0]

    async def delete_topic(self, name: str) -> None:
        """Permanently delete a topic and its records.

        Args:
            name: The name of the topic.
        """
        request = pb.DeleteTopicsRequest(names=[name])
        reply = await self._ask(lambda stub, timeout: stub.DeleteTopics(request, timeout=timeout))
        raise_error(reply.topics[0])

    async def create_partitions(self, topic: str, total_count: int, *, validate_only: bool = False) -> None:
        """Add partitions to a topic.

        Args:
            topic: The name of the topic.
            total_count: The number of partitions afterwards.
            validate_only: Only check the request, and change nothing.
        """
        request = pb.CreatePartitionsRequest(topic=topic, total_count=total_count, validate_only=validate_only)
        await self._ask(lambda stub, timeout: stub.CreatePartitions(request, timeout=timeout))

    async def topics(self, names: Sequence[str] = (), *, catch_up: bool = False) -> list[pb.Topic]:
        """Describe topics and their partitions.

        Args:
            names: The topics; by default all.
            catch_up: Include the changes that other clients have just made through other nodes. It needs a controller.

        Raises:
            BrokerError: One of them does not exist.
        """
        request = pb.GetMetadataRequest(topics=names, catch_up=catch_up)
        reply = await self._ask(lambda stub, timeout: stub.GetMetadata(request, timeout=timeout))
        for topic in reply.topics:
            raise_error(topic)
        return list(reply.topics)

    async def describe_cluster(self) -> pb.DescribeClusterResponse:
        """Return the brokers, the controller and the metadata level."""
        request = pb.DescribeClusterRequest()
        return await self._ask(lambda stub, timeout: stub.DescribeCluster(request, timeout=timeout))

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
        node_id = None
        if resource.type == pb.RESOURCE_TYPE_BROKER and resource.name.isdigit():
            await self._view.refresh([])
            node_id = int(resource.name) if int(resource.name) in self._view.addresses else None
        request = pb.DescribeConfigsRequest(resources=[resource])
        reply = await self._ask(lambda stub, timeout: stub.DescribeConfigs(request, timeout=timeout), node_id=node_id)
        raise_error(reply.resources[0])
        return list(reply.resources[0].entries)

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
        reply = await self._ask(lambda stub, timeout: stub.AlterConfigs(request, timeout=timeout))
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
        request = pb.ListConfigResourcesRequest(types=[kind])
        reply = await self._ask(lambda stub, timeout: stub.ListConfigResources(request, timeout=timeout))
        return [resource.name for resource in reply.resources]

    async def delete_records(self, topic: str, partition: int, before_offset: int = -1) -> int:
        """Delete the oldest records of a partition.

        Args:
            topic: The name of the topic.
            partition: The number of the partition.
            before_offset: The first offset that stays; -1 deletes all committed records.

        Returns:
            The new log start offset.
        """
        request = pb.DeleteRecordsRequest(
            partitions=[pb.RecordsToDelete(topic=topic, partition=partition, before_offset=before_offset)]
        )
        reply = await self._view.call(
            lambda stub, timeout: stub.DeleteRecords(request, timeout=timeout),
            timeout_s=TIMEOUT_S,
            node_id=await self._leader(topic, partition),
        )
        raise_error(reply.partitions[0])
        return reply.partitions[0].log_start_offset

    async def elect_leaders(
        self, partitions: Sequence[tuple[str, int]] = (), *, unclean: bool = False
    ) -> list[pb.ElectedLeader]:
        """Elect the preferred leaders of partitions.

        Args:
            partitions: Pairs of a topic and a partition number; by default all.
            unclean: Elect any live replica if no eligible one is left, which loses records.
        """
        request = pb.ElectLeadersRequest(
            type=pb.ELECTION_TYPE_UNCLEAN if unclean else pb.ELECTION_TYPE_UNSPECIFIED,
            partitions=[common_pb2.TopicPartition(topic=topic, partition=partition) for topic, partition in partitions],
        )
        reply = await self._ask(lambda stub, timeout: stub.ElectLeaders(request, timeout=timeout))
        return list(reply.partitions)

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
        """Look up offsets by name, or by a timestamp in milliseconds.

        Args:
            queries: For each (topic, partition), an `OffsetSpec` or a timestamp in milliseconds.
        """
        await self._view.refresh(sorted({topic for topic, _ in queries}))
        return await find_offsets(self._view, queries)

    async def transactions(self) -> list[pb.DescribedTransaction]:
        """Return all transactional ids without their partitions, the oldest open transaction first."""
        request = pb.ListTransactionsRequest()
        replies = await self._ask_all(lambda stub, timeout: stub.ListTransactions(request, timeout=timeout))
        by_id = {listed.transactional_id: listed for reply in replies for listed in reply.transactions}
        return sorted(by_id.values(), key=lambda listed: (-listed.age_ms, listed.transactional_id))

    async def describe_transaction(self, transactional_id: str) -> pb.DescribedTransaction:
        """Return the state of a transactional id, with the partitions of its open transaction.

        Args:
            transactional_id: The id that the producer was created with.
        """
        request = pb.DescribeTransactionRequest(transactional_id=transactional_id)
        return (await self._ask(lambda stub, timeout: stub.DescribeTransaction(request, timeout=timeout))).transaction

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
        await self._ask(lambda stub, timeout: stub.AbortTransaction(request, timeout=timeout))

    async def hanging_transactions(self) -> list[pb.OpenTransaction]:
        """Return the open transactions that no coordinator knows, in all partitions that have a leader."""
        request = pb.FindHangingTransactionsRequest()
        replies = await self._ask_all(lambda stub, timeout: stub.FindHangingTransactions(request, timeout=timeout))
        hanging = (transaction for reply in replies for transaction in reply.transactions)
        return sorted(hanging, key=lambda transaction: (transaction.topic, transaction.partition))

    async def abort_hanging_transaction(self, topic: str, partition: int, start_offset: int) -> None:
        """Abort a transaction that no coordinator knows. This is refused for any other.

        Args:
            topic: The name of the topic.
            partition: The number of the partition.
            start_offset: The offset at which it begins, as `hanging_transactions` lists it.
        """
        request = pb.AbortHangingTransactionRequest(topic=topic, partition=partition, start_offset=start_offset)
        leader = await self._leader(topic, partition)
        await self._ask(lambda stub, timeout: stub.AbortHangingTransaction(request, timeout=timeout), node_id=leader)

    async def group_positions(
        self, node_id: int, group_id: str, offsets: Mapping[tuple[str, int], int]
    ) -> list[pb.DescribedGroupPosition]:
        """Return which records and open transactions follow a group's offsets.

        Args:
            node_id: The node to ask: the partitions' leader, or the group's coordinator.
            group_id: The id of the consumer group.
            offsets: The group's offsets by (topic, partition).
        """
        await self._find(node_id)
        request = pb.DescribeGroupPositionsRequest(group_id=group_id)
        for (topic, partition), offset in offsets.items():
            request.positions.add(topic=topic, partition=partition, offset=offset)
        reply = await self._ask(
            lambda stub, timeout: stub.DescribeGroupPositions(request, timeout=timeout), node_id=node_id
        )
        return list(reply.positions)

    async def _ask_all(
        self, attempt: Callable[["admin_pb2_grpc.AdminServiceAsyncStub", float], Awaitable[Reply]]
    ) -> list[Reply]:
        """Return the replies of all brokers that are not fenced."""

        async def ask_once() -> list[Reply]:
            brokers = (await self.describe_cluster()).brokers
            return [await self._ask(attempt, node_id=broker.node_id) for broker in brokers if not broker.fenced]

        await self._view.refresh([])
        return await retry_while_unavailable(self._view, [], ask_once)
