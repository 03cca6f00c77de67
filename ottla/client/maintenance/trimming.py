"""Deletes the oldest records of a topic."""

from collections.abc import Sequence

from ottla.client.admin import Admin
from ottla.client.offsets import OffsetSpec


async def trim_topic(
    admin: Admin, topic: str, partitions: Sequence[int], *, before_offset: int = -1, before_ms: int | None = None
) -> list[tuple[int, int]]:
    """Delete the records before a time, or else before an offset (-1: all), in some partitions (none: in all).

    Returns each partition with its new log start offset.
    """
    (metadata,) = await admin.topics([topic])
    chosen = partitions or [partition.partition for partition in metadata.partitions]
    if before_ms is None:
        start_offsets = dict.fromkeys(chosen, before_offset)
    else:
        start_offsets = await _first_offsets_to_keep(admin, topic, chosen, before_ms)
    return [(partition, await admin.delete_records(topic, partition, start_offsets[partition])) for partition in chosen]


async def _first_offsets_to_keep(admin: Admin, topic: str, partitions: Sequence[int], before_ms: int) -> dict[int, int]:
    # Get the end offsets first: records that arrive later are new, and are kept even if all others are old.
    ends = await admin.offsets({(topic, partition): OffsetSpec.LATEST for partition in partitions})
    by_time = await admin.offsets({(topic, partition): before_ms for partition in partitions})
    return {
        partition: (by_time if by_time[topic, partition].offset >= 0 else ends)[topic, partition].offset
        for partition in partitions
    }
