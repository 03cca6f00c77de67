"""Resets and deletes the committed offsets of a group."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from ottla.client.admin import Admin
from ottla.client.maintenance.group_reset import ResetTarget, commit_reset, plan_reset, require_inactive
from ottla.client.offset_reset import Move, Scenario
from ottla.client.records import TopicPartition
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.cluster.console.routes import route
from ottla.cluster.security.caller import Caller
from ottla.console_worker.administration.requests import (
    PARTITIONS_MAX,
    ChangeResult,
    Int32,
    Int64,
    NamedGroup,
    TopicName,
)
from ottla.kraft.metadata.errors import InvalidRequestError


class OffsetResetGoal(NamedGroup, frozen=True):
    """Where a group shall continue, in one partition, in one topic, or wherever it has offsets.

    value: the offset, the number of records to shift by (a negative one goes back), or the time in ms since the epoch.
    """

    to: Literal["earliest", "latest", "offset", "shift", "time"]
    value: Annotated[int, Meta(ge=-(2**63), le=2**63 - 1)] | None = None
    topic: TopicName | None = None
    partition: Int32 | None = None

    def __post_init__(self) -> None:
        if (self.value is None) != (self.to in ("earliest", "latest")):
            raise ValueError("offset, shift and time need a value; earliest and latest have none")
        if self.to != "shift" and (self.value or 0) < 0:
            raise ValueError(f"the {self.to} {self.value} is negative")
        if self.partition is not None and self.topic is None:
            raise ValueError("a partition needs a topic")


class PlannedOffset(Struct, frozen=True):
    """The new offset in one partition. before: the committed offset. note: why the offset differs from the goal.

    Only for a queue: replays: it runs all jobs from the offset on again, even if that does not go back. skipped: the
    unfinished jobs that will never run. repeated: the finished ones that run again. retries: those that keep waiting in
    the retry log; None if that is unknown, and the other two are upper bounds.
    """

    topic: TopicName
    partition: Int32
    offset: Int64
    before: int | None = None
    note: str = ""
    replays: bool = False
    skipped: int | None = None
    repeated: int | None = None
    retries: int | None = None


class PlannedOffsets(NamedGroup, frozen=True):
    """A plan for the offsets of a group."""

    offsets: Annotated[list[PlannedOffset], Meta(max_length=PARTITIONS_MAX)]


class GroupTopic(NamedGroup, frozen=True):
    """A topic in which a group has offsets."""

    topic: TopicName


class OffsetOperations:
    """The operations that change the offsets of a group."""

    def __init__(self, bootstrap: BootstrapOrConfig) -> None:
        self._bootstrap = bootstrap

    @route("GET", "/groups/{group}/reset-plan")
    async def plan_offset_reset(self, _caller: Caller, request: OffsetResetGoal) -> PlannedOffsets:
        """Return the offsets that a reset would commit: a dry run, which also works while the group has members."""
        partitions = None if request.partition is None else [request.partition]
        topics = {} if request.topic is None else {request.topic: partitions}
        value = request.value or 0
        target = ResetTarget(Scenario[request.to.upper()], topics, value, value if request.to == "time" else -1)
        async with Admin(self._bootstrap) as admin:
            moves = await plan_reset(admin, self._bootstrap, request.group, target)
        return PlannedOffsets(request.group, [_planned(move) for move in moves])

    @route("POST", "/groups/{group}/offsets")
    async def reset_offsets(self, _caller: Caller, request: PlannedOffsets) -> ChangeResult:
        """Commit the offsets of a plan for a group without members. Each is limited to the range of its log."""
        offsets = {TopicPartition(planned.topic, planned.partition): planned.offset for planned in request.offsets}
        replayed = {TopicPartition(planned.topic, planned.partition) for planned in request.offsets if planned.replays}
        target = ResetTarget(Scenario.FILE, {}, offsets=offsets, replayed=replayed)
        async with Admin(self._bootstrap) as admin:
            await require_inactive(admin, request.group)
            moves = await plan_reset(admin, self._bootstrap, request.group, target)
            await commit_reset(admin, request.group, moves)
        return ChangeResult(len(moves))

    @route("DELETE", "/groups/{group}/offsets/{topic}")
    async def delete_offsets(self, _caller: Caller, request: GroupTopic) -> ChangeResult:
        """Delete the offsets of a group in a topic that no member reads. The result counts partitions."""
        async with Admin(self._bootstrap) as admin:
            partitions = [
                partition for partition in await admin.group_offsets(request.group) if partition.topic == request.topic
            ]
            if not partitions:
                raise InvalidRequestError(f"group {request.group} has no committed offsets in {request.topic}")
            outcomes = await admin.delete_group_offsets(request.group, partitions)
        refused = [str(error) for error in outcomes.values() if error is not None]
        return ChangeResult(len(outcomes) - len(refused), refused)


def _planned(move: Move) -> PlannedOffset:
    place = *move.topic_partition, move.after, move.before if move.before >= 0 else None, move.note
    return PlannedOffset(*place) if move.effect is None else PlannedOffset(*place, not move.metadata, *move.effect)
