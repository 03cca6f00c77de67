"""Plans and commits the reset of a group's offsets for the present state of a cluster."""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from ottla.client.admin import Admin
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import DENIALS, BrokerError
from ottla.client.fetching.single_fetch import fetch_once
from ottla.client.group_survey import bounds, partitions, retry_logs
from ottla.client.offset_reset import Known, Move, OffsetResetError, Scenario, planned
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.errors import ErrorCode
from ottla.retries.core import resets, retry_log_records
from ottla.retries.core.retry_log_state import RetryLogState

_Committed = Mapping[TopicPartition, OffsetAndMetadata | None]


class ResetTarget(NamedTuple):
    """Where the offsets of a group shall be."""

    scenario: Scenario
    topics: Mapping[str, Sequence[int] | None]
    """The partitions by topic, None for all. Without topics, all that have offsets are reset."""
    number: int = 0
    """The offset, or the shift."""
    time_ms: int = -1
    """It is -1 unless the reset is by time."""
    offsets: Mapping[TopicPartition, int] | None = None
    """The offsets of `Scenario.FILE`, which replace `topics`."""
    replayed: Collection[TopicPartition] = ()
    """See `planned`."""


async def plan_reset(admin: Admin, bootstrap: BootstrapOrConfig, group_id: str, target: ResetTarget) -> list[Move]:
    """Return the new offsets, without changing any. Raises OffsetResetError."""
    committed = await admin.group_offsets(group_id)
    selected = await _partitions(admin, target.topics, committed) if target.offsets is None else list(target.offsets)
    unavailable = [partition for partition in selected if partition in committed and committed[partition] is None]
    if unavailable and target.scenario in (Scenario.CURRENT, Scenario.SHIFT):
        raise OffsetResetError(
            f"the start offset of share group {group_id} in {unavailable[0].topic}-{unavailable[0].partition} is "
            "unavailable: try again later, or reset it to a fixed position"
        )
    known = await _known(admin, group_id, selected, committed, target.time_ms)
    for partition, retries in (await _retries(admin, bootstrap, group_id, selected)).items():
        known[partition] = known[partition]._replace(is_queue=True, retries=retries)
    return planned(
        group_id, target.scenario, known, number=target.number, offsets=target.offsets, replayed=target.replayed
    )


async def commit_reset(admin: Admin, group_id: str, moves: Sequence[Move]) -> None:
    """Commit the moves of a group without members."""
    if moves:
        offsets = ((move.topic_partition, OffsetAndMetadata(move.after, metadata=move.metadata)) for move in moves)
        await admin.alter_group_offsets(group_id, dict(offsets))


async def require_inactive(admin: Admin, group_id: str) -> None:
    """Raise OffsetResetError if a group has members."""
    try:
        group = await admin.describe_group(group_id)
    except BrokerError as error:
        if error.code == ErrorCode.GROUP_ID_NOT_FOUND:
            # A new group can be created with offsets.
            return
        raise
    if group.state in ("Empty", "Dead"):
        return
    advice = "stop them first"
    if len(group.members) == 1 and (queue := await admin.describe_queue(group_id)).HasField("pull_member_leaves_in_ms"):
        # The member needs a moment to commit and leave.
        wait_s = queue.pull_member_leaves_in_ms // 1000 + 2
        until = "until the last lease has ended" if queue.jobs else "until the group is idle"
        advice = f"its only member serves Pull, so stop the workers and wait {wait_s} s, {until}"
    raise OffsetResetError(
        f"group {group_id} is {group.state}: offsets can only be changed without active members; {advice}"
    )


async def _partitions(
    admin: Admin, topics: Mapping[str, Sequence[int] | None], committed: _Committed
) -> list[TopicPartition]:
    if not topics:
        return list(committed)
    selected = []
    for topic in await admin.topics(list(topics)):
        numbers = topics[topic.name]
        if numbers is None:
            numbers = [partition.partition for partition in topic.partitions]
        selected += [TopicPartition(topic.name, number) for number in numbers]
    return selected


async def _known(
    admin: Admin, group_id: str, selected: list[TopicPartition], committed: _Committed, time_ms: int
) -> dict[TopicPartition, Known]:
    positions = await partitions(admin, selected, committed, {})
    for position in positions:
        if position.leader < 0:
            state = "has no leader at the moment" if position.exists else "does not exist"
            raise OffsetResetError(
                f"{position.topic_partition.topic}-{position.topic_partition.partition} {state}; select only "
                f"other partitions (group {group_id})"
            )
    by_time = {}
    if time_ms >= 0 and selected:
        by_time = await admin.offsets(dict.fromkeys(selected, time_ms))
    known = {}
    for position in positions:
        partition = position.topic_partition
        commit = committed.get(partition) or OffsetAndMetadata(-1)
        known[partition] = Known(
            position.committed,
            position.start,
            position.end,
            by_time[partition].offset if partition in by_time else -1,
            commit.metadata,
            is_queue=resets.continued(commit.offset, commit.metadata) is not None,
            retries=None,
            acknowledged=commit.complete_count,
        )
    return known


async def _retries(
    admin: Admin, bootstrap: BootstrapOrConfig, group_id: str, selected: Sequence[TopicPartition]
) -> dict[TopicPartition, list[int] | None]:
    """Return the offsets of the waiting jobs, for each partition that has a retry log. None if it cannot be read."""
    logs = await retry_logs(admin, group_id, selected)
    starts, ends = await bounds(admin, [log for log, leader in logs.values() if leader >= 0])
    view = ClusterView(bootstrap)
    try:
        return {
            partition: await _waiting(view, log, starts[log], ends[log]) if log in starts else None
            for partition, (log, _) in logs.items()
        }
    finally:
        await view.close()


async def _waiting(view: ClusterView, log: TopicPartition, offset: int, end: int) -> list[int] | None:
    state = RetryLogState()
    try:
        while offset < end and (records := await fetch_once(view, log, offset, 1 << 20)):
            for record in records:
                if (mark := retry_log_records.read(record.headers)) is not None:
                    state.read(record.offset, record.key, mark, record.value)
            offset = records[-1].offset + 1
    except BrokerError as error:
        # A reset needs no right to read retries. And in a dry run, a member may be cleaning the log.
        if error.code not in (*DENIALS, ErrorCode.OFFSET_OUT_OF_RANGE):
            raise
        return None
    return [job.offset for job in state.waiting()]
