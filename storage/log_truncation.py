"""Truncation of a log: removes everything at or after an offset, and its effects on the producer states."""

from typing import NamedTuple

from ottla.storage.errors import READ_ERRORS
from ottla.storage.log_replay import rewind_producers
from ottla.storage.log_state import LogState
from ottla.storage.producers.producer_state import ProducerStates
from ottla.storage.work_steps import Steps, run_steps, run_steps_in_turn


class TruncationPlan(NamedTuple):
    """The facts that a truncation to `end` needs; valid while the log has the same `truncations` and `source`."""

    end: int
    truncations: int
    source: ProducerStates
    """The log's producer states, which a repair may replace."""
    producers: ProducerStates
    newest: tuple[int, int]
    """The last segment's largest timestamp after the truncation, and the offset of its batch."""


def truncate_to(log: LogState, offset: int, plan: TruncationPlan | None) -> None:
    """Remove everything at or after `offset`, as PartitionLog.truncate_to describes."""
    log.check_online()
    start = log.local_start_offset
    if offset < start:
        log.truncate_fully_and_start_at(offset, log.producers.before(offset))
        return
    if offset >= log.log_end_offset:
        log.epochs.truncate_from_end(offset)
        return
    index = log.segment_index(offset)
    try:
        end = log.segments[index].truncation_point(offset)[0]
        if end < start:
            # The batch that spans the log's start is removed, so nothing is left.
            log.truncate_fully_and_start_at(start, log.producers.before(start))
            return
        if plan is None or (plan.end, plan.truncations, plan.source) != (end, log.truncations, log.producers):
            # The producer states must be known before the segment is truncated.
            plan = run_steps(_plan(log, offset))
        log.truncate(index, end, plan.newest, plan.producers)
    except READ_ERRORS as error:
        raise log.failed("read", error) from error


async def plan_truncation(log: LogState, offset: int) -> TruncationPlan | None:
    """Read in steps what `truncate_to` needs, as PartitionLog.plan_truncation describes."""
    if not log.local_start_offset <= offset < log.log_end_offset:
        return None
    try:
        return await run_steps_in_turn(_plan(log, offset), log.unchanged())
    except READ_ERRORS as error:
        raise log.failed("read", error) from error


def _plan(log: LogState, offset: int) -> Steps[TruncationPlan]:
    segment = log.segments[log.segment_index(offset)]
    end, truncations, source = segment.truncation_point(offset)[0], log.truncations, log.producers
    producers = ProducerStates()
    if len(source):
        producers = yield from rewind_producers(list(log.segments), end, log.clock_ms, log.snapshots, source)
    newest = yield from segment.newest_before(end)
    return TruncationPlan(end, truncations, source, producers, newest)
