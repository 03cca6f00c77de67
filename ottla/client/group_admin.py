"""Administration of consumer groups and share groups."""

import asyncio
from collections.abc import Collection, Mapping, Sequence

import grpc.aio

from ottla.client.cluster_view import ClusterView
from ottla.client.coordinator_link import CoordinatorLink, refused
from ottla.client.errors import BrokerError, ClientError, NoBrokerError
from ottla.client.group_offsets import CommitAs, GroupOffsets
from ottla.client.randomness import new_random
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.v1 import admin_pb2, common_pb2
from ottla.v1 import groups_pb2 as pb

MAX_WAIT_S = 15.0
OFFSETS_TOPIC = "__consumer_offsets"
PAUSE_S = 0.05
ABSENT_S = 3.0
"""How long to wait for a broker; a dead one is fenced well before."""


class GroupAdmin:
    """Methods of `Admin` for groups. Each raises BrokerError if the cluster rejects the request, and NoBrokerError if
    no node responds.
    """

    _view: ClusterView

    async def coordinator(self, group_id: str) -> int:
        """Return the node that coordinates a group.

        Args:
            group_id: The id of the group.
        """
        request = pb.FindCoordinatorRequest(group_ids=[group_id])
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + MAX_WAIT_S
        while True:
            try:
                reply = await self._view.ask_groups(
                    lambda stub, timeout: stub.FindCoordinator(request, timeout=timeout)
                )
                coordinator = reply.coordinators[0]
                if not coordinator.HasField("error"):
                    return coordinator.node_id
                raise BrokerError(coordinator.error)
            except ClientError as error:
                if not error.retriable or not self._view.has_reached_node or loop.time() > deadline_s:
                    raise
            except grpc.aio.AioRpcError as error:
                raise BrokerError.of_call(error) from error
            await asyncio.sleep(PAUSE_S)

    async def groups(self, states: Sequence[str] = (), types: Sequence[str] = ()) -> list[pb.ListedGroup]:
        """Return groups, sorted by name. The groups of a fenced broker have moved to other coordinators.

        Args:
            states: Return only groups in these states, such as "Stable".
            types: Return only groups of these types, such as "consumer".

        Raises:
            NoBrokerError: A broker that is not fenced does not respond. Only it knows its groups.
        """
        request = pb.ListGroupsRequest(states=states, types=types)
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + ABSENT_S
        while True:
            await self._view.refresh([])
            cluster = await self._view.call(
                lambda stub, timeout: stub.DescribeCluster(admin_pb2.DescribeClusterRequest(), timeout=timeout)
            )
            groups: dict[str, pb.ListedGroup] = {}
            absent: list[str] = []
            for node_id in sorted(broker.node_id for broker in cluster.brokers if not broker.fenced):
                try:
                    reply = await self._groups_of(node_id, request)
                except NoBrokerError as error:
                    if await self._may_coordinate(node_id):
                        absent.append(f"node {node_id} ({error})")
                    continue
                groups |= {group.group_id: group for group in reply.groups}
            if not absent:
                return [groups[group_id] for group_id in sorted(groups)]
            if loop.time() > deadline_s:
                raise NoBrokerError(
                    f"the groups of {', '.join(absent)} are unknown: it does not respond, and no controller has moved "
                    "them to other nodes; `ottla quorum describe` shows whether voters are missing"
                )
            await asyncio.sleep(PAUSE_S)

    async def _may_coordinate(self, node_id: int) -> bool:
        """Return False if a node is known to coordinate no group, such as a degraded one that has handed over."""
        await self._view.refresh([OFFSETS_TOPIC])
        topic = self._view.topics.get(OFFSETS_TOPIC)
        return topic is None or any(leader.node_id in (node_id, -1) for leader in topic.leaders)

    async def _groups_of(self, node_id: int, request: pb.ListGroupsRequest) -> pb.ListGroupsResponse:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + MAX_WAIT_S
        while True:
            try:
                reply = await self._view.ask_groups(
                    lambda stub, timeout: stub.ListGroups(request, timeout=timeout), node_id=node_id
                )
            except grpc.aio.AioRpcError as error:
                raise BrokerError.of_call(error) from error
            refusal = refused(reply)
            if refusal is None:
                return reply
            if not refusal.retriable or loop.time() > deadline_s:
                raise refusal
            await asyncio.sleep(PAUSE_S)

    async def describe_group(self, group_id: str) -> pb.DescribedGroup:
        """Return a group's state, assignor and members.

        Args:
            group_id: The id of the group.

        Raises:
            BrokerError: With GROUP_ID_NOT_FOUND, the group does not exist.
        """
        request = pb.DescribeGroupsRequest(group_ids=[group_id])
        reply = await self._link(group_id).call(
            lambda stub, timeout: stub.DescribeGroups(request, timeout=timeout),
            lambda response: refused(response.groups[0]),
            max_wait_s=MAX_WAIT_S,
        )
        return reply.groups[0]

    async def delete_group(self, group_id: str) -> dict[str, str]:
        """Delete a group without members, with its offsets and the retry logs in which nothing waits.

        Args:
            group_id: The id of the group.

        Returns:
            The group's topics that stay, each with the reason.
        """
        request = pb.DeleteGroupsRequest(group_ids=[group_id])
        reply = await self._link(group_id).call(
            lambda stub, timeout: stub.DeleteGroups(request, timeout=timeout),
            lambda response: refused(response.groups[0]),
            max_wait_s=MAX_WAIT_S,
        )
        return {topic.name: topic.reason for topic in reply.groups[0].kept_topics}

    async def group_offsets(
        self, group_id: str, partitions: Collection[TopicPartition] | None = None
    ) -> dict[TopicPartition, OffsetAndMetadata | None]:
        """Return a group's committed offsets, None for partitions without one.

        For a share group, return its start offsets, and None also where one is unavailable at the moment.

        Args:
            group_id: The id of the group.
            partitions: The partitions; by default all that have an offset.
        """
        offsets = GroupOffsets(self._link(group_id), group_id, allow_share_group=True)
        return await offsets.committed(partitions, MAX_WAIT_S)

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
        to_commit = {
            TopicPartition(*where): offset if isinstance(offset, OffsetAndMetadata) else OffsetAndMetadata(offset)
            for where, offset in offsets.items()
        }
        await GroupOffsets(self._link(group_id), group_id, allow_share_group=True).commit(
            to_commit, CommitAs(), MAX_WAIT_S
        )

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
        request = pb.DeleteOffsetsRequest(
            group_id=group_id,
            partitions=[common_pb2.TopicPartition(topic=topic, partition=partition) for topic, partition in partitions],
        )
        reply = await self._link(group_id).call(
            lambda stub, timeout: stub.DeleteOffsets(request, timeout=timeout), refused, max_wait_s=MAX_WAIT_S
        )
        return {TopicPartition(offset.topic, offset.partition): refused(offset) for offset in reply.offsets}

    async def remove_members(self, group_id: str, members: Sequence[pb.LeavingMember]) -> None:
        """Remove members from a group.

        Args:
            group_id: The id of the group.
            members: The members; static ones by their instance id.

        Raises:
            BrokerError: The first failure.
        """
        request = pb.LeaveGroupRequest(group_id=group_id, members=members)
        reply = await self._link(group_id).call(
            lambda stub, timeout: stub.LeaveGroup(request, timeout=timeout), refused, max_wait_s=MAX_WAIT_S
        )
        for member in reply.members:
            refusal = refused(member)
            if refusal is not None:
                raise refusal

    def _link(self, group_id: str) -> CoordinatorLink:
        return CoordinatorLink(self._view, group_id, new_random())
