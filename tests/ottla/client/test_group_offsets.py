"""Commits of one consumer keep their order, whatever their tasks do."""

import asyncio
from collections.abc import Coroutine
from types import SimpleNamespace
from typing import Any, cast

from ottla.client.coordinator_link import CoordinatorLink
from ottla.client.fetching.chunk import ReadPosition
from ottla.client.fetching.last_poll import LastPoll
from ottla.client.fetching.uncommitted_records import UncommittedRecords
from ottla.client.group_offsets import CommitAs, GroupOffsets
from ottla.client.group_session import GroupSession
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.v1 import groups_pb2 as pb

WHERE = TopicPartition("orders", 0)


class Coordinator:
    """Accepts every commit once `may_answer` is set."""

    def __init__(self) -> None:
        self.taken: list[int] = []
        self.positions: dict[str, int] = {}
        self.may_answer = asyncio.Event()

    async def call(self, attempt: Any, _refusal: Any, **_times: Any) -> None:
        """Replaces the link: records the request that the attempt would send."""

        class Stub:
            async def CommitOffsets(self, request: pb.CommitOffsetsRequest, timeout: float) -> pb.CommitOffsetsRequest:
                assert timeout > 0
                return request

        await self.may_answer.wait()
        request = await attempt(Stub(), 1.0)
        self.taken.append(request.offsets[0].offset)
        self.positions |= {each.topic: each.offset for each in request.offsets}


def _offset(offset: int) -> dict[TopicPartition, OffsetAndMetadata]:
    return {WHERE: OffsetAndMetadata(offset)}


async def test_a_delayed_older_commit_does_not_rewind_offsets() -> None:
    coordinator = Coordinator()
    coordinator.may_answer.set()
    offsets = GroupOffsets(cast("CoordinatorLink", coordinator), "g")
    earlier = offsets.next_commit_number()
    await offsets.commit(_offset(20), CommitAs(), 1.0)
    await offsets.commit(_offset(10), CommitAs(), 1.0, earlier)
    assert coordinator.taken == [20]
    await offsets.commit(_offset(5), CommitAs(), 1.0)
    assert coordinator.taken == [20, 5], "who asks for it may go back"


async def test_one_commit_is_in_flight_at_a_time() -> None:
    coordinator = Coordinator()
    offsets = GroupOffsets(cast("CoordinatorLink", coordinator), "g")
    async with asyncio.TaskGroup() as tasks:
        for offset in (1, 2, 3):
            tasks.create_task(offsets.commit(_offset(offset), CommitAs(), 1.0))
        await asyncio.sleep(0)
        coordinator.may_answer.set()
    assert coordinator.taken == [1, 2, 3]


class Program:
    """A consumer of two topics without a subscription. Its auto-commits run only when the test awaits them."""

    def __init__(self) -> None:
        self.coordinator = Coordinator()
        self.coordinator.may_answer.set()
        self.positions = {TopicPartition(topic, 0): ReadPosition(10) for topic in ("a", "b")}
        self.uncommitted = UncommittedRecords()
        self.note_committed = lambda partition, _topic_id, offset: self.uncommitted.note_committed(partition, offset)
        self.spawned: list[Coroutine[Any, Any, None]] = []
        membership: Any = SimpleNamespace(
            take_refusal=lambda: None, state=None, settings=SimpleNamespace(instance_id=None)
        )
        stand_in: Any = self
        self.session = GroupSession(
            membership,
            GroupOffsets(cast("CoordinatorLink", self.coordinator), "g"),
            stand_in,
            stand_in,
            stand_in,
            LastPoll(),
            auto_commit_interval_s=5.0,
            metadata_max_age_s=30.0,
        )

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        self.spawned.append(work)


async def test_offsets_of_a_superseded_commit_go_into_the_next_one() -> None:
    """The commit that superseded it covered only other partitions."""

    program = Program()
    await program.session.step(0.0)
    await program.session.commit({TopicPartition("a", 0): OffsetAndMetadata(10)})
    await program.spawned.pop()
    assert program.coordinator.positions == {"a": 10}
    await program.session.step(5.0)
    await program.spawned.pop()
    assert program.coordinator.positions == {"a": 10, "b": 10}
