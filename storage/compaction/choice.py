"""Chooses the segments of a log to compact, and which of them are merged. Pure."""

from collections.abc import Sequence
from typing import NamedTuple

from ottla.records.batch import HEADER_BYTES
from ottla.storage.indexes.offset_index import ENTRY_BYTES
from ottla.storage.log_config import LogConfig

OFFSETS_MAX = 2**31 - 1
"""The maximum range of offsets in a segment, because its indexes store relative offsets in four bytes."""


class DirtyFacts(NamedTuple):
    """One closed segment: its offsets, its size, and its first and last append (wall clock)."""

    base_offset: int
    end_offset: int
    size: int
    first_append_ms: int
    last_append_ms: int


def worth_compacting(
    segments: Sequence[DirtyFacts], config: LogConfig, *, first_dirty_offset: int, high_watermark: int, now_ms: int
) -> int:
    """Return how many of the oldest closed segments to compact now; 0 if too little of them is new."""
    count = dirty = total = 0
    overdue = False
    for segment in segments:
        young = now_ms - segment.last_append_ms < config.min_compaction_lag_ms
        if segment.end_offset > high_watermark or young:
            break
        count += 1
        total += segment.size
        if segment.end_offset > first_dirty_offset:
            dirty += segment.size
            overdue = overdue or now_ms - segment.first_append_ms >= config.max_compaction_lag_ms
    if not dirty or (dirty / total < config.min_cleanable_dirty_ratio and not overdue):
        return 0
    return count


def grouped(segments: Sequence[DirtyFacts], config: LogConfig) -> list[int]:
    """Return how many adjacent segments to merge into each new one, from the oldest on: as many as fit into one segment
    at their present sizes.
    """
    groups: list[int] = []
    size = base = 0
    for segment in segments:
        size += segment.size
        if (
            not groups
            or size > config.segment_bytes
            or segment.end_offset - base > OFFSETS_MAX
            or _max_index_bytes(size, config) > config.segment_index_bytes
        ):
            groups.append(0)
            size, base = segment.size, segment.base_offset
        groups[-1] += 1
    return groups


def _max_index_bytes(size: int, config: LogConfig) -> int:
    return size // max(config.index_interval_bytes, HEADER_BYTES) * ENTRY_BYTES
