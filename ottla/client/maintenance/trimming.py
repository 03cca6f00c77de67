"""Deletes the oldest records of a topic, and finds the jobs that outlast that."""

from collections.abc import Sequence
from contextlib import suppress

from ottla.client.admin import Admin
from ottla.client.errors import ClientError
from ottla.client.maintenance.scheduled_counts import scheduled_counts
from ottla.client.offsets import OffsetSpec
from ottla.common.concurrency import run_to_their_ends
from ottla.retries import topic_names
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import groups_pb2

ALL, FINISHED = -1, -2
"""What `before_offset` may be instead of an offset."""


async def trim_topic(
    admin: Admin, topic: str, partitions: Sequence[int], *, before_offset: int = ALL, before_ms: int | None = None
) -> list[pb.RecordsDeleted]:
    """Delete the records before a time, or else before an offset, in some partitions (none: in all).

    Each partition succeeds or fails by itself.
    """
    (metadata,) = await admin.topics([topic])
    chosen = partitions or [partition.partition for partition in metadata.partitions]
    if before_ms is None:
        start_offsets = dict.fromkeys(chosen, before_offset)
    else:
        start_offsets = await _first_offsets_to_keep(admin, topic, chosen, before_ms)
    return await admin.delete_records_many({(topic, partition): start_offsets[partition] for partition in chosen})


async def _first_offsets_to_keep(admin: Admin, topic: str, partitions: Sequence[int], before_ms: int) -> dict[int, int]:
    # Get the end offsets first: records that arrive later are new, and are kept even if all others are old.
    ends = await admin.offsets({(topic, partition): OffsetSpec.LATEST for partition in partitions})
    by_time = await admin.offsets({(topic, partition): before_ms for partition in partitions})
    return {
        partition: (by_time if by_time[topic, partition].offset >= 0 else ends)[topic, partition].offset
        for partition in partitions
    }


async def waiting_retries(admin: Admin, topic: str, partitions: Sequence[int] | None) -> dict[str, int | None]:
    """Return how many copies of a topic's jobs wait in the retry log of each group; None if that is not known.

    No `partitions` stands for all. Groups without any are left out, and so are those that the caller may not see.
    """
    names = {each.name for each in await admin.topics()}
    groups = [each.group_id for each in await admin.groups() if topic_names.retry_log(each.group_id, topic) in names]
    waiting: dict[str, int | None] = dict.fromkeys(groups)
    for group in groups:
        with suppress(ClientError):
            described = (await admin.describe_queue(group)).partitions
            chosen = (each for each in described if partitions is None or each.partition in partitions)
            counts = [_in_retry_log(each) for each in chosen if each.topic == topic]
            waiting[group] = None if None in counts else sum(filter(None, counts))
    return {group: count for group, count in waiting.items() if count != 0}


def _in_retry_log(partition: groups_pb2.QueuePartition) -> int | None:
    figures = partition.figures
    # `ready` is known only together with the lag and the other two.
    if not figures.HasField("ready"):
        return None
    return max(0, figures.ready + figures.in_progress + figures.retries - partition.lag)


async def waiting_delays(admin: Admin, topic: str, partitions: Sequence[int]) -> int | None:
    """Return how many delayed records are still to be appended to some partitions; None if that is not known."""
    if (counts := (await scheduled_counts(admin, [topic])).by_topic) is None:
        return None
    return sum(count.partitions[number] for count in counts.values() for number in partitions)


async def bytes_beyond_retention(admin: Admin, topic: str, retention_ms: int, retention_bytes: int) -> int | None:
    """Return how many bytes of all replicas a topic would lose with this retention; None if that is not known."""
    try:
        brokers = (await admin.describe_cluster()).brokers
        retention = pb.Retention(ms=retention_ms, bytes=retention_bytes)
        answers = await run_to_their_ends(
            admin.log_dir(each.node_id, [topic], retention=retention) for each in brokers if not each.fenced
        )
    except ClientError:
        return None
    logs = [log for answer in answers for log in answer.replicas]
    return sum(log.expired_bytes for log in logs) if all(log.HasField("expired_bytes") for log in logs) else None
