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
    (found,) = await admin.topics([topic])
    chosen = partitions or [each.partition for each in found.partitions]
    if before_ms is None:
        kept = dict.fromkeys(chosen, before_offset)
    else:
        kept = await _first_offsets_to_keep(admin, topic, chosen, before_ms)
    return [(each, await admin.delete_records(topic, each, kept[each])) for each in chosen]


async def _first_offsets_to_keep(admin: Admin, topic: str, partitions: Sequence[int], before_ms: int) -> dict[int, int]:
    # Get the end offsets first: records that arrive later are new, and are kept even if all others are old.
    ends = await admin.offsets({(topic, each): OffsetSpec.LATEST for each in partitions})
    found = await admin.offsets({(topic, each): before_ms for each in partitions})
    return {each: (found if found[topic, each].offset >= 0 else ends)[topic, each].offset for each in partitions}
