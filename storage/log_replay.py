"""Rebuilds producer states and leader epochs from the log after a restart or a truncation."""

from collections.abc import Callable, Sequence
from functools import partial

import msgspec

from ottla.records.transactions import marker_at
from ottla.storage import checkpoint
from ottla.storage.disk import Disk
from ottla.storage.disk_reads import DiskReads
from ottla.storage.errors import UnreadableFileError
from ottla.storage.leader_epochs import LeaderEpochs
from ottla.storage.producers.producer_state import ProducerStates, open_transactions_in
from ottla.storage.producers.recent_snapshots import RecentSnapshots, replay_cost
from ottla.storage.segment import Segment
from ottla.storage.segment_check import DamagedRange
from ottla.storage.work_steps import BATCHES_PER_STEP, Steps


def replay(
    segments: Sequence[Segment],
    start: int,
    stop: int,
    producers: ProducerStates,
    epochs: LeaderEpochs | None,
    now_ms: int,
    snapshots: RecentSnapshots | None = None,
) -> Steps[None]:
    """Apply the batches that begin in [start, stop). Known damage is skipped, and added to `producers.skipped`.

    `snapshots` gets those that the appends would have taken. Raises LogDamagedError, OSError.
    """
    for segment in segments:
        if segment.end_offset <= start or segment.base_offset >= stop:
            continue
        if segment.name.revision and segment.name.gaps and start <= segment.base_offset:
            # Compaction stops at the last stable offset, so these have ended. It may have removed their markers.
            producers.transactions.first_offsets.clear()
        for count, result in enumerate(segment.batches(max(start, segment.base_offset)), 1):
            if not count % BATCHES_PER_STEP:
                yield
            if isinstance(result, DamagedRange):
                producers.skipped.append(result.offsets)
                next_offset = result.end_offset
            elif result.header.base_offset < stop:
                _, header, data = result
                if snapshots is not None:
                    snapshots.before_append(segment.name, header.base_offset, producers, replay_cost(1, len(data)))
                producers.update(header, header.base_offset, now_ms, marker_at(data, 0, header))
                if epochs is not None:
                    epochs.assign(header.partition_leader_epoch, header.base_offset)
                next_offset = header.next_offset
            else:
                break
            if next_offset >= stop:
                break


def rewind_producers(
    segments: Sequence[Segment], offset: int, now_ms: int, snapshots: RecentSnapshots, later: ProducerStates
) -> Steps[ProducerStates]:
    """Return the producers as of `offset`, given a `later` state of the same log. This replays few batches if the
    offset is close to the log's end.

    Raises LogDamagedError, OSError.
    """
    for segment in reversed(segments):
        if segment.base_offset > offset:
            continue
        if (snapshot := snapshots.latest(segment.name, min(offset, segment.end_offset))) is not None:
            producers = ProducerStates.decode(snapshot.producers)
            yield from replay(segments, snapshot.offset, offset, producers, None, now_ms)
            return later.rewound(offset, producers)
        if segment.base_offset < offset:
            break
    return (yield from producers_at(segments, offset, now_ms))


def producers_at(segments: Sequence[Segment], offset: int, now_ms: int) -> Steps[ProducerStates]:
    """Return the producers as of `offset`, from the latest segment's snapshot at or before it and the batches since.

    Raises LogDamagedError, OSError.
    """
    producers, start = ProducerStates(), segments[0].base_offset
    for segment in reversed(segments):
        if segment.base_offset <= offset:
            snapshot = snapshot_of(segment)
            if snapshot is not None:
                producers, start = snapshot, segment.base_offset
                break
    yield from replay(segments, start, offset, producers, None, now_ms)
    return producers


def snapshot_of(segment: Segment) -> ProducerStates | None:
    """Return the producers as of the segment's base offset, if there is a readable snapshot."""
    if segment.snapshot is not None:
        return ProducerStates.decode(segment.snapshot)
    # Without it, an older snapshot and more of the log give the same state.
    return _load_snapshot(segment.disk, segment.stem, ProducerStates.decode)


def open_transactions_before(segment: Segment, reads: DiskReads) -> dict[int, int] | None:
    """Return the first offsets of the transactions that are open at a segment's start; None without a snapshot."""
    if segment.snapshot is not None:
        return open_transactions_in(segment.snapshot)
    if not segment.base_offset:
        return {}
    load = partial(_load_snapshot, segment.disk, segment.stem, open_transactions_in)
    return reads.from_thread(segment, "snapshot", load)


def _load_snapshot[T](disk: Disk, stem: str, decode: Callable[[bytes], T]) -> T | None:
    """Read and decode a snapshot file. Returns None if it is missing or damaged; raises UnknownFormatError."""
    try:
        saved = checkpoint.read(disk, f"{stem}.snapshot")
        return None if saved is None else decode(saved[1])
    except UnreadableFileError, msgspec.DecodeError:
        return None


async def save_snapshot(disk: Disk, segment: Segment) -> None:
    """Write the segment's pending snapshot of producers, if any. Raises OSError."""
    snapshot = segment.snapshot
    if snapshot is not None:
        await checkpoint.write(disk, f"{segment.stem}.snapshot", snapshot, version=snapshot[1])
        segment.snapshot = None
