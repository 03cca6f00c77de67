"""Group requests for thousands of partitions or members run in chunks, so that other tasks run in between."""

from typing import Any
from unittest.mock import AsyncMock

import pytest

from ottla.cluster.coordination.errors import NotCoordinatorError
from ottla.cluster.coordination.state_machine import CoordinatorRequest
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.offsets import OffsetPartition
from ottla.cluster.groups.settings_source import GroupSettingsSource
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.cluster.services.groups import GroupService
from ottla.errors import ErrorCode
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata_cache import MetadataCache
from ottla.simulator.loop import simulate
from ottla.wire.messages.leave_group import LeaveGroupRequest, MemberIdentity
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tests.cluster.groups.consumer.harness import G, Harness
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock

ITEMS_PER_STEP = 500
MANY = 2 * ITEMS_PER_STEP + 1
PARTS = [ITEMS_PER_STEP, ITEMS_PER_STEP, 1]


class Node:
    """One coordinator in place of all shards. steps: each step's size. It loses the group after `ends_after` steps."""

    def __init__(self, ends_after: int = 100) -> None:
        self.harness = Harness({"t": MANY})
        self.steps: list[int] = []
        self._ends_after = ends_after
        metadata = MetadataCache(MetadataImage(topics_by_name=self.harness.topics.by_name))
        self.handler = GroupService(
            self,
            metadata,
            GroupSettingsSource(metadata, {}),
            SetClock(wall=self.harness.clock.wall_ms),
            AllowAll(),
            AsyncMock(),
            AsyncMock(),
            AsyncMock(),
            AsyncMock(),
        )

    def shard(self, _group_id: str) -> Node:
        return self

    def require_loaded(self) -> Coordinator:
        return self.harness.coordinator

    async def call(self, request: CoordinatorRequest[Coordinator, Any]) -> Any:
        if len(self.steps) == self._ends_after:
            raise NotCoordinatorError("another node has the group now")
        pending_reply = self.harness.pending_reply()
        step: Any = request.decide(self.harness.coordinator, pending_reply, self.harness.clock)
        told = getattr(step.answers[0].response, "members", ())
        self.steps.append(len(step.records) + len(told))
        self.harness.perform(step)
        return self.harness.answers[pending_reply]

    async def commit(self) -> list[int]:
        """Commit an offset for every partition, and return the error codes."""
        partitions = tuple(
            OffsetCommitRequestPartition(partition_index=each, committed_offset=7) for each in range(MANY)
        )
        topics = (OffsetCommitRequestTopic(name="t", partitions=partitions),)
        answer = await self.handler.commit(ANYBODY, OffsetCommitRequest(group_id=G, topics=topics))
        return [each.error_code for each in answer.topics[0].partitions]


def test_offsets_are_committed_in_chunks() -> None:
    node = Node()
    assert simulate(node.commit()) == [ErrorCode.NONE] * MANY
    assert node.steps == PARTS
    assert len(node.handler.positions(ANYBODY, G, None)) == MANY


def test_a_rejected_chunk_fails_the_remaining_ones() -> None:
    node = Node(ends_after=1)
    codes = simulate(node.commit())
    assert codes == [ErrorCode.NONE] * ITEMS_PER_STEP + [ErrorCode.NOT_COORDINATOR] * (MANY - ITEMS_PER_STEP)


@pytest.mark.virtual_time
async def test_offsets_are_deleted_in_chunks() -> None:
    node = Node()
    await node.commit()
    node.steps.clear()
    wanted = [OffsetPartition("t", each) for each in range(MANY)]
    outcome = await node.handler.delete_offsets(ANYBODY, G, wanted)
    assert outcome == dict.fromkeys(wanted)
    assert node.steps == PARTS
    assert node.handler.positions(ANYBODY, G, None) == {}


@pytest.mark.virtual_time
async def test_members_are_removed_in_chunks_and_reported_in_order() -> None:
    node = Node()
    members = tuple(MemberIdentity(member_id=f"m{each}") for each in range(MANY))
    answer = await node.handler.leave(ANYBODY, LeaveGroupRequest(group_id=G, members=members))
    assert [each.member_id for each in answer.members] == [each.member_id for each in members]
    assert node.steps == PARTS
