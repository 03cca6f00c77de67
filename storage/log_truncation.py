"""Truncation of a log: removes everything at or after an offset, and its effects on the producer states."""

from typing import NamedTuple

from ottla.storage.errors import READ_ERRORS
from ottla.storage.log_replay import producers_at
from ottla.storage.log_state import LogState
from ottla.storage.producers.producer_state import ProducerStates
from ottla.storage.work_steps import Steps, run_steps, run_steps_in_turn


class TruncationPlan(NamedTuple):
    """The facts that a truncation to `end` needs; valid while the log's `cuts` is unchanged.

    newest: the last segment's largest timestamp after the truncation, and the offset of its batch.
    """

    end: int
    cuts: int
    producers: ProducerStates
    newest: tuple[int, int]


def truncate_to(log: LogState, offset: int, known: TruncationPlan | None) -> None:
    """Remove everything at or after `offset`, as PartitionLog.truncate_to describes."""
    log.check_online()
    start = log.local_start_offset
    if offset < start:
        log.truncate_fully_and_start_at(offset, log.producers.before(offset))
        return
    if offset >= log.log_end_offset:
        log.epochs.truncate_from_end(offset)
        return
    keep = log.segment_index(offset)
    try:
        end = log.segments[keep].cut_point(offset)[0]
        if end < start:
            # The batch that spans the log's start is removed, so nothing is left.
            log.truncate_fully_and_start_at(start, log.producers.before(start))
            return
        if known is None or (known.end, known.cuts) != (end, log.cuts):
            # The producer states must be known before the segment is truncated.
            known = run_steps(_cut_facts(log, offset))
        log.cut(keep, end, known.newest, known.producers)
    except READ_ERRORS as error:
        raise log.failed("read", error) from error


async def plan_truncation(log: LogState, offset: int) -> TruncationPlan | None:
    """Read in steps what `truncate_to` needs, as PartitionLog.before_cut describes."""
    if not log.local_start_offset <= offset < log.log_end_offset:
        return None
    try:
        return await run_steps_in_turn(_cut_facts(log, offset), log.unchanged())
    except READ_ERRORS as error:
        raise log.failed("read", error) from error


def _cut_facts(log: LogState, offset: int) -> Steps[TruncationPlan]:
    segment = log.segments[log.segment_index(offset)]
    end, cuts, producers = segment.cut_point(offset)[0], log.cuts, ProducerStates()
    if len(log.producers):
        producers = yield from producers_at(list(log.segments), end, log.clock_ms)
    newest = yield from segment.newest_before(end)
    return TruncationPlan(end, cuts, producers, newest)
