"""A shard adds a log, deferred responses and one timer for all deadlines to its coordinator."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Any
from uuid import UUID

import pytest

from ottla.cluster.coordination.shard import RECORDS_PER_STEP, CoordinatorShard
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.offsets import CommittedOffset, OffsetPartition
from ottla.cluster.groups.requests import Commit, ConsumerHeartbeat, Delete, Heartbeat, Join, Sync
from ottla.cluster.groups.settings import GroupSettings, MemberClient
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.errors import ErrorCode, OttlaError
from ottla.simulator.loop import simulate
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from ottla.wire.messages.heartbeat import HeartbeatRequest
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from ottla.wire.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment
from tests.cluster.groups.consumer.harness import (
    CALLER,
    G,
    Harness,
    SeesAllTopics,
    first_heartbeat,
    heartbeat,
    topic_id,
)
from tests.cluster.replication.replicas import flush, lead, replica
from tests.storage.batches import NOW_MS
from tests.support.clocks import LoopSetClock

SESSION_MS = 10_000
OLD_CLIENT = MemberClient("old", "/127.0.0.1", knows_member_id_required=False)
DELAY_S = 3
"""How long an empty group waits for more members before its first rebalance."""
WAITS_S = 300.0
TOPIC_ID = topic_id("t")


class Node:
    """A shard alone with its replica, on simulated time. The log commits a moment after it is appended."""

    def __init__(self, partition: Partition | None = None, **settings: Any) -> None:
        self.has_lease = True
        self.partition = partition or replica(1)
        if partition is None:
            lead(self.partition, 1, isr=(1,), min_isr=1)
        self.coordinator = Coordinator(GroupSettings(**settings), random.Random(1))
        self.coordinator.update_topics(Harness({"t": 3}).topics)
        self.shard = CoordinatorShard(self.partition, self.coordinator, self, self, LoopSetClock())

    @property
    def partitions(self) -> dict[TopicIdPartition, Partition]:
        return {self.partition.identity: self.partition}

    def serve(self, _topic: str, _index: int) -> Partition:
        return self.partition

    def request_flush(self, partition: Partition) -> None:
        asyncio.get_running_loop().call_later(0.001, flush, partition)

    async def beat(self, request: ConsumerGroupHeartbeatRequest) -> Any:
        return await self.shard.call(ConsumerHeartbeat(request, CALLER, SeesAllTopics()))

    async def join(self, session_ms: int = SESSION_MS) -> JoinGroupResponse:
        request = JoinGroupRequest(
            group_id=G,
            session_timeout_ms=session_ms,
            rebalance_timeout_ms=SESSION_MS,
            protocol_type="consumer",
            protocols=(JoinGroupRequestProtocol(name="range", metadata=b""),),
        )
        return await self.shard.call(Join(request, OLD_CLIENT))

    async def sync(self, joined: JoinGroupResponse) -> None:
        request = SyncGroupRequest(group_id=G, generation_id=joined.generation_id, member_id=joined.member_id)
        await self.shard.call(Sync(request))

    async def heartbeat(self, joined: JoinGroupResponse) -> None:
        request = HeartbeatRequest(group_id=G, generation_id=joined.generation_id, member_id=joined.member_id)
        await self.shard.call(Heartbeat(request))

    async def commit(self, count: int, metadata: str = "", topic_id: UUID | None = TOPIC_ID) -> None:
        position = CommittedOffset(1, -1, metadata, NOW_MS, topic_id=topic_id)
        positions = {OffsetPartition("t", number): position for number in range(count)}
        request = OffsetCommitRequest(group_id=G, generation_id_or_member_epoch=-1)
        await self.shard.call(Commit(request, positions))


def on_node(work: Callable[[Node], Awaitable[None]], **settings: Any) -> None:
    async def running() -> None:
        node = Node(**settings)
        await node.shard.load()
        async with asyncio.timeout(WAITS_S):
            await work(node)
        node.shard.close()

    simulate(running())


def test_a_join_to_an_empty_group_of_the_other_type_is_answered_in_time() -> None:
    """The classic group and its deadlines start only when the deletion of the other group is committed."""

    async def work(node: Node) -> None:
        joined = await node.beat(first_heartbeat("m"))
        await node.beat(heartbeat("m", -1))
        assert joined.member_epoch == 1
        async with asyncio.timeout(DELAY_S + 1):
            assert (await node.join()).generation_id == 1

    on_node(work)


def test_heartbeats_leave_no_deadlines_behind() -> None:
    async def work(node: Node) -> None:
        joined = await node.join()
        await node.sync(joined)
        for _ in range(300):
            await asyncio.sleep(0.1)
            await node.heartbeat(joined)
        assert len(node.shard._deadlines) <= 3
        await asyncio.sleep(SESSION_MS / 1000 + 1)
        with pytest.raises(OttlaError) as refused:
            await node.heartbeat(joined)
        assert refused.value.code == ErrorCode.UNKNOWN_MEMBER_ID

    on_node(work)


def test_a_deadline_that_moves_earlier_is_met() -> None:
    """The timer is first set for the long session timeout, but the next rebalance must end earlier."""

    async def work(node: Node) -> None:
        first = await node.join(session_ms=20 * SESSION_MS)
        await node.sync(first)
        await asyncio.sleep(SESSION_MS / 1000 + 1)
        began_s = asyncio.get_running_loop().time()
        other = await node.join()
        assert other.generation_id == first.generation_id + 1
        assert asyncio.get_running_loop().time() - began_s < SESSION_MS / 1000 + 1

    on_node(work)


def test_offsets_that_exceed_one_batch_can_be_stored_and_deleted() -> None:
    many = 20_000

    async def work(node: Node) -> None:
        await node.commit(many, "a note" * 10)
        assert len(node.coordinator.offsets.of(G)) == many
        assert (node.partition.log.log_end_offset, node.partition.high_watermark) == (many, many)
        await node.shard.call(Delete(G))
        assert not node.coordinator.exists(G)
        after = Node(node.partition)
        await after.shard.load()
        assert not after.coordinator.exists(G)
        after.shard.close()

    on_node(work)


def test_a_group_that_does_not_fit_into_one_batch_is_refused_for_good() -> None:
    """Clients would retry a retriable error forever."""

    async def work(node: Node) -> None:
        joined = await node.join()
        request = SyncGroupRequest(
            group_id=G,
            generation_id=joined.generation_id,
            member_id=joined.member_id,
            assignments=(SyncGroupRequestAssignment(member_id=joined.member_id, assignment=bytes(2 * 1024 * 1024)),),
        )
        with pytest.raises(OttlaError) as refused:
            await node.shard.call(Sync(request))
        assert refused.value.code == ErrorCode.MESSAGE_TOO_LARGE

    on_node(work)


@pytest.mark.parametrize("is_created_again", [False, True])
def test_offsets_without_a_topic_id_get_it_before_the_first_request(is_created_again: bool) -> None:
    async def work(node: Node) -> None:
        await node.commit(RECORDS_PER_STEP + 1, topic_id=None)
        after = Node(node.partition)
        if is_created_again:
            after.coordinator.update_topics(Harness({"t": 3}).topics, deleted=["t"])
        await after.shard.load()
        offsets = list(after.shard.require_loaded().offsets.of(G).values())
        expected = CommittedOffset(1, -1, "", NOW_MS, topic_id=TOPIC_ID)
        assert offsets == ([] if is_created_again else [expected] * (RECORDS_PER_STEP + 1))
        after.shard.close()

    on_node(work)


def test_loading_waits_until_the_topic_ids_can_be_stored() -> None:
    async def work(node: Node) -> None:
        await node.commit(1, topic_id=None)
        state = lead(node.partition, 2, isr=(1,), min_isr=2)
        after = Node(node.partition)
        loading = asyncio.create_task(after.shard.load())
        await asyncio.sleep(10)
        assert not after.shard.is_loaded
        state.min_insync_replicas = 1
        await loading
        assert [offset.topic_id for offset in after.coordinator.offsets.of(G).values()] == [TOPIC_ID]
        after.shard.close()

    on_node(work)


def test_loading_yields_to_other_tasks() -> None:
    """Otherwise the other partitions that this node leads would stall during the load."""

    async def work(node: Node) -> None:
        for _ in range(5):
            await node.commit(2 * RECORDS_PER_STEP)
        after = Node(node.partition)
        loading = asyncio.create_task(after.shard.load())
        turns = 0
        while not loading.done():
            await asyncio.sleep(0)
            turns += 1
        assert turns > 10
        assert len(after.coordinator.offsets.of(G)) == 2 * RECORDS_PER_STEP
        after.shard.close()

    on_node(work)
