"""Plans the reset of a group's offsets for the present state of a cluster."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ottla.client.admin import Admin
from ottla.client.errors import BrokerError
from ottla.client.group_survey import partitions
from ottla.client.offset_reset import Known, Move, OffsetResetError, Scenario, planned
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.errors import ErrorCode

_Committed = Mapping[TopicPartition, OffsetAndMetadata | None]


class ResetTarget(NamedTuple):
    """Where the offsets of a group shall be.

    topics: each with its partitions, None for all; without topics, all that have offsets. number: the offset, or the
    shift. time_ms -1: not by time. offsets: those of `Scenario.FILE`, which replace `topics`.
    """

    scenario: Scenario
    topics: Mapping[str, Sequence[int] | None]
    number: int = 0
    time_ms: int = -1
    offsets: Mapping[TopicPartition, int] | None = None


async def plan_reset(admin: Admin, group_id: str, target: ResetTarget) -> list[Move]:
    """Return the new offsets, without changing any. Raises OffsetResetError."""
    committed = await admin.group_offsets(group_id)
    wanted = await _partitions(admin, target.topics, committed) if target.offsets is None else list(target.offsets)
    known = await _known(admin, group_id, wanted, committed, target.time_ms)
    return planned(group_id, target.scenario, known, number=target.number, offsets=target.offsets)


async def require_inactive(admin: Admin, group_id: str) -> None:
    """Raise OffsetResetError if a group has members."""
    try:
        state = (await admin.describe_group(group_id)).state
    except BrokerError as error:
        if error.code == ErrorCode.GROUP_ID_NOT_FOUND:
            # A new group can be created with offsets.
            return
        raise
    if state not in ("Empty", "Dead"):
        raise OffsetResetError(
            f"group {group_id} is {state}: offsets can only be changed without active members; stop them first"
        )


async def _partitions(
    admin: Admin, topics: Mapping[str, Sequence[int] | None], committed: _Committed
) -> list[TopicPartition]:
    if not topics:
        return list(committed)
    found = []
    for topic in await admin.topics(list(topics)):
        numbers = topics[topic.name]
        if numbers is None:
            numbers = [each.partition for each in topic.partitions]
        found += [TopicPartition(topic.name, each) for each in numbers]
    return found


async def _known(
    admin: Admin, group_id: str, wanted: list[TopicPartition], committed: _Committed, time_ms: int
) -> dict[TopicPartition, Known]:
    found = await partitions(admin, wanted, committed, {})
    for each in found:
        if each.leader < 0:
            state = "has no leader at the moment" if each.exists else "does not exist"
            raise OffsetResetError(
                f"{each.where.topic}-{each.where.partition} {state}; choose others with --topic (group {group_id})"
            )
    by_time = {}
    if time_ms >= 0 and wanted:
        by_time = await admin.offsets(dict.fromkeys(wanted, time_ms))
    return {
        each.where: Known(
            each.committed, each.start, each.end, by_time[each.where].offset if each.where in by_time else -1
        )
        for each in found
    }
