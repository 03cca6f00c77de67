"""Rebuilds producer states and leader epochs from the log after a restart or a truncation."""

from collections.abc import Sequence

import msgspec

from ottla.storage import checkpoint
from ottla.storage.batch_scan import DamageError, read_marker, scan_batches
from ottla.storage.disk import Disk
from ottla.storage.errors import LogDamagedError, UnreadableFileError
from ottla.storage.leader_epochs import LeaderEpochs
from ottla.storage.producers.producer_state import ProducerStates
from ottla.storage.segment import Segment
from ottla.storage.work_steps import BATCHES_PER_STEP, Steps


def replay(
    segments: Sequence[Segment],
    start: int,
    stop: int,
    producers: ProducerStates,
    epochs: LeaderEpochs | None,
    now_ms: int,
) -> Steps[None]:
    """Apply the batches that begin in [start, stop). Raises LogDamagedError, OSError."""
    for segment in segments:
        if segment.end_offset <= start or segment.base_offset >= stop:
            continue
        if segment.name.revision and start <= segment.base_offset:
            # Compaction stops at the last stable offset, so these have ended. It may have removed their markers.
            producers.transactions.first_offsets.clear()
        _, begin = segment.locate(start)
        try:
            batches = scan_batches(segment.file.read, begin, segment.size, verify=False)
            for count, (position, header) in enumerate(batches, 1):
                if not count % BATCHES_PER_STEP:
                    yield
                if header.base_offset >= stop:
                    break
                producers.update(header, header.base_offset, now_ms, read_marker(segment.file, position, header))
                if epochs is not None:
                    epochs.assign(header.partition_leader_epoch, header.base_offset)
        except DamageError as error:
            raise LogDamagedError(
                f"{segment.path} is damaged at byte {error.damage.position}: {error.damage.reason}"
            ) from error


def producers_at(segments: Sequence[Segment], offset: int, now_ms: int) -> Steps[ProducerStates]:
    """Return the producers as of `offset`, from the latest snapshot at or before it and the batches since.

    Raises LogDamagedError, OSError.
    """
    producers, start = ProducerStates(), segments[0].base_offset
    for segment in reversed(segments):
        if segment.base_offset <= offset:
            found = snapshot_of(segment)
            if found is not None:
                producers, start = found, segment.base_offset
                break
    yield from replay(segments, start, offset, producers, None, now_ms)
    return producers


def snapshot_of(segment: Segment) -> ProducerStates | None:
    """Return the producers as of the segment's base offset, if there is a readable snapshot."""
    if segment.snapshot is not None:
        return ProducerStates.decode(segment.snapshot)
    try:
        found = checkpoint.read(segment.disk, segment.side_path("snapshot"))
        return ProducerStates.decode(found[1]) if found is not None else None
    except (UnreadableFileError, msgspec.DecodeError):
        # An older snapshot and more of the log give the same state.
        return None


async def save_snapshot(disk: Disk, segment: Segment) -> None:
    """Write the segment's pending snapshot of producers, if any. Raises OSError."""
    snapshot = segment.snapshot
    if snapshot is not None:
        await checkpoint.write(disk, segment.side_path("snapshot"), snapshot, version=snapshot[1])
        segment.snapshot = None
