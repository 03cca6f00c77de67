"""A member of a group whose requests overtake each other."""

import asyncio
import random
from collections.abc import Coroutine, Sequence
from typing import Any

import pytest

from ottla.client.errors import BrokerError
from ottla.client.fetching.chunk import ReadPosition
from ottla.client.fetching.last_poll import LastPoll
from ottla.client.fetching.uncommitted_records import UncommittedRecords
from ottla.client.group_member import GroupMembership
from ottla.client.group_offsets import CommitAs
from ottla.client.group_session import GroupSession
from ottla.client.membership_state import MemberSettings
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.errors import ErrorCode
from ottla.v1 import common_pb2
from ottla.v1 import groups_pb2 as pb
from tests.support.timeouts import LIMIT_S

WHERE = TopicPartition("orders", 0)
SETTINGS = MemberSettings("g", None, "c", "", 10_000, 3_000, 30_000)


def _refusal(code: ErrorCode) -> BrokerError:
    return BrokerError(common_pb2.Error(code=common_pb2.ErrorCode.ValueType(code.value)))


class Coordinator:
    """A test double for a session's link, offsets, reader and background tasks.

    epoch: the epoch in heartbeat responses, which wait for `may_answer`. committed: epoch and offset of each commit.
    """

    def __init__(self) -> None:
        self.epoch = 1
        self.assigned = [0]
        self.may_answer = asyncio.Event()
        self.may_answer.set()
        self.asked: list[int] = []
        self.heartbeats: list[int] = []
        self.fences = False
        self.is_watching = True
        self.committed: list[tuple[int, int]] = []
        self.arrived = asyncio.Event()
        self.positions: dict[TopicPartition, Any] = {}
        self.uncommitted = UncommittedRecords()
        self.note_committed = lambda partition, _topic_id, offset: self.uncommitted.note_committed(partition, offset)
        stand_in: Any = self
        self.member = GroupMembership(SETTINGS, stand_in, random.Random(1), self.arrived.set)
        self.member.polling = True
        self.session = GroupSession(
            self.member,
            stand_in,
            stand_in,
            stand_in,
            stand_in,
            LastPoll(),
            auto_commit_interval_s=None,
            metadata_max_age_s=30.0,
        )

    async def call(self, attempt: Any, _refusal: Any, **_times: Any) -> Any:
        return await attempt(self, 1.0)

    async def ConsumerGroupHeartbeat(
        self, request: pb.ConsumerGroupHeartbeatRequest, timeout: float
    ) -> pb.ConsumerGroupHeartbeatResponse:
        assert timeout > 0
        self.asked.append(request.member_epoch)
        await self.may_answer.wait()
        self.heartbeats.append(request.member_epoch)
        if self.fences:
            raise _refusal(ErrorCode.FENCED_MEMBER_EPOCH)
        orders = pb.AssignedTopic(topic="orders", partitions=self.assigned)
        return pb.ConsumerGroupHeartbeatResponse(
            member_epoch=self.epoch, heartbeat_interval_ms=60_000, assignment=[orders]
        )

    def end_watch_call(self) -> None:
        """Record that the open watch call was ended."""
        self.is_watching = False

    def assign(self, partitions: Sequence[TopicPartition], _start: str, _topic_ids: object = None) -> None:
        self.positions = {each: ReadPosition(20) for each in partitions}

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        work.close()

    def next_commit_number(self) -> int:
        return 1

    async def commit(self, offsets: dict[TopicPartition, OffsetAndMetadata], who: CommitAs, **_options: Any) -> bool:
        if who.epoch != self.epoch:
            raise _refusal(ErrorCode.STALE_MEMBER_EPOCH)
        self.committed.append((who.epoch, offsets[WHERE].offset))
        return True

    async def reading(self) -> None:
        """Subscribe, and wait until the program has its partitions."""
        await self.session.subscribe(["orders"], None)
        while not self.member.state.owned:
            self.arrived.clear()
            await self.session.step(0.0)
            if not self.member.state.owned:
                await self.arrived.wait()


async def _running(coordinator: Coordinator, work: Coroutine[Any, Any, None]) -> None:
    heartbeats = asyncio.create_task(coordinator.member.run_heartbeats())
    try:
        async with asyncio.timeout(LIMIT_S):
            await work
    finally:
        heartbeats.cancel()


async def test_a_commit_with_the_epoch_before_is_made_again_with_the_new_one() -> None:
    """The coordinator may bump a member's epoch at any time; that does not mean that partitions were lost."""

    coordinator = Coordinator()

    async def work() -> None:
        await coordinator.reading()
        coordinator.epoch = 2
        await coordinator.session.commit(coordinator.session.positions())
        assert coordinator.committed == [(2, 20)]

    await _running(coordinator, work())


async def test_a_released_partition_is_not_committed_again() -> None:
    """The partition's next owner may already have committed a higher offset."""

    coordinator = Coordinator()

    async def work() -> None:
        await coordinator.reading()
        coordinator.epoch, coordinator.assigned = 2, []
        coordinator.may_answer.clear()
        offsets = coordinator.session.positions()
        committing = asyncio.create_task(coordinator.session.commit(offsets))
        await asyncio.sleep(0)
        coordinator.member.state.released([WHERE])
        coordinator.may_answer.set()
        with pytest.raises(BrokerError) as refused:
            await committing
        assert refused.value.code == ErrorCode.STALE_MEMBER_EPOCH
        assert coordinator.committed == []

    await _running(coordinator, work())


async def test_a_member_that_leaves_while_it_joins_says_so_after_it_has_joined() -> None:
    """In the opposite order, the other members would wait for its session to time out."""

    coordinator = Coordinator()
    coordinator.may_answer.clear()

    async def work() -> None:
        await coordinator.session.subscribe(["orders"], None)
        await coordinator.session.step(0.0)
        await asyncio.sleep(0.01)
        leaving = asyncio.create_task(coordinator.session.close(commit=False))
        await asyncio.wait({leaving}, timeout=0.01)
        assert coordinator.asked == [0]
        coordinator.may_answer.set()
        await leaving
        assert coordinator.heartbeats == [0, -1]
        assert not coordinator.member.state.member_id

    await _running(coordinator, work())


async def test_the_call_of_a_member_that_was_fenced_ends() -> None:
    """The member rejoins with a new id, and the old watch call would not report the death of its process."""

    coordinator = Coordinator()

    async def work() -> None:
        await coordinator.reading()
        assert coordinator.is_watching
        coordinator.fences = True
        coordinator.arrived.clear()
        coordinator.member.beat_now()
        await coordinator.arrived.wait()
        assert not coordinator.member.state.member_id

    await _running(coordinator, work())
    assert not coordinator.is_watching
