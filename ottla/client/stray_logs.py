"""Finds and restores stray logs: records of partitions whose metadata was lost, and truncated records."""

import asyncio
import logging
from collections.abc import AsyncIterator, Iterable, Sequence
from typing import NamedTuple

from ottla.client.admin import Admin
from ottla.client.errors import BrokerError, ClientError
from ottla.client.offsets import OffsetSpec
from ottla.client.producer import Producer
from ottla.client.repair import describe_log_dirs
from ottla.common.clock import wall_ms
from ottla.common.commands import command_line
from ottla.common.wording import counted
from ottla.errors import ErrorCode, OttlaError
from ottla.records.batch import NO_TIMESTAMP, iter_headers
from ottla.records.placeholders import decode_with_placeholders
from ottla.records.record import Record
from ottla.records.stream import end_offset
from ottla.records.transactions import AbortedBatches, AbortedTransaction, marker_at
from ottla.v1 import admin_pb2 as pb

log = logging.getLogger("ottla")

TIMESTAMP_HEADER = "ottla-original-timestamp"
DELIVERY_MS = 10_000
"""How much older a record may be when the leader checks its timestamp."""


class StrayLogCopy(NamedTuple):
    """A stray log on one node. Other nodes may have copies."""

    node_id: int
    log: pb.StrayLog


class StrayLogSurvey(NamedTuple):
    """The stray logs of all nodes. silent: the nodes that did not respond."""

    copies: list[StrayLogCopy]
    silent: list[int]


async def find_stray_logs(admin: Admin) -> StrayLogSurvey:
    """Query every serving node; the others count as silent."""
    responses, silent = await describe_log_dirs(admin)
    return StrayLogSurvey(stray_logs_in(responses), silent)


def stray_logs_in(responses: Iterable[pb.DescribeLogDirsResponse]) -> list[StrayLogCopy]:
    """Return the stray logs in the nodes' responses, by topic, partition and node."""
    copies = [StrayLogCopy(response.node_id, stray) for response in responses for stray in response.stray_logs]
    return sorted(copies, key=lambda copy: (copy.log.topic, copy.log.partition, copy.node_id))


def copies_to_restore(copies: Iterable[StrayLogCopy]) -> dict[int, list[StrayLogCopy]]:
    """Return the readable copies to restore for each partition of a topic, oldest first.

    Of whole logs this is the most complete one, as in a leader election: by leader epoch, then by end offset. Each
    truncation may have removed other records, so all of their copies are needed. Raises ClientError for a partition
    without a readable copy.
    """
    ranked: dict[int, list[StrayLogCopy]] = {}
    for copy in sorted(copies, key=lambda copy: (copy.log.partition, _rank(copy))):
        ranked.setdefault(copy.log.partition, []).append(copy)
    chosen = {}
    for number, candidates in ranked.items():
        if (best := candidates[-1]).log.error:
            raise ClientError(
                f"no stray log of {best.log.topic}-{number} can be read; node {best.node_id} reports: {best.log.error}"
            )
        whole = [copy for copy in candidates if not copy.log.truncated][-1:]
        chosen[number] = [copy for copy in candidates if not copy.log.error and (copy.log.truncated or copy in whole)]
    return chosen


def _rank(copy: StrayLogCopy) -> tuple[bool, int, int, int]:
    return not copy.log.error, copy.log.latest_leader_epoch, copy.log.log_end_offset, -copy.node_id


async def restore_stray_logs(bootstrap: str, copies: Sequence[StrayLogCopy], target: str, *, append: bool) -> int:
    """Publish the records of a topic's stray logs to the same partitions of `target`. Returns their number.

    Records keep their keys, headers and timestamps, and get new offsets. A missing topic is created. A topic that has
    records is rejected, unless `append` is set. Raises ClientError, BrokerError, NoBrokerError.
    """
    chosen = copies_to_restore(copies)
    async with Admin(bootstrap) as admin, Producer(bootstrap, keep_ottla_headers=True) as producer:
        await prepare_target(admin, target, max(chosen) + 1, append=append)
        count, limits_ms = 0, await _timestamp_limits(admin, target)
        try:
            for number, sources in chosen.items():
                async for records in unique_records(admin, sources):
                    deliveries = [
                        await producer.send(
                            target,
                            accepted.value,
                            key=accepted.key,
                            partition=number,
                            headers=accepted.headers,
                            timestamp_ms=accepted.timestamp_ms,
                        )
                        for accepted in (_acceptable(record, *limits_ms) for record in records)
                    ]
                    await asyncio.gather(*deliveries)
                    count += len(records)
        except OttlaError as error:
            raise ClientError(
                f"failed after {counted(count, 'record')} for {target}: {error}. The stray logs are unchanged: delete "
                f"the records in {target} before you try again"
            ) from error
    return count


async def _timestamp_limits(admin: Admin, topic: str) -> tuple[int, int]:
    """Return how far in the past and in the future a producer's timestamp may be, in milliseconds."""
    settings = {entry.name: entry.value for entry in await admin.topic_configs(topic)}
    return int(settings["message.timestamp.before.max.ms"]), int(settings["message.timestamp.after.max.ms"])


def _acceptable(record: Record, before_ms: int, after_ms: int) -> Record:
    """Return a record that the topic accepts. A timestamp that would end the restore moves to a header."""
    if record.timestamp_ms == NO_TIMESTAMP or DELIVERY_MS - before_ms <= record.timestamp_ms - wall_ms() <= after_ms:
        return record
    log.warning(
        "the topic refuses the timestamp of offset %d, so the header %s has it", record.offset, TIMESTAMP_HEADER
    )
    header = TIMESTAMP_HEADER, b"%d" % record.timestamp_ms
    return record._replace(timestamp_ms=NO_TIMESTAMP, headers=(*record.headers, header))


async def prepare_target(admin: Admin, target: str, partitions: int, *, append: bool) -> None:
    """Create the target topic, or check an existing one. Raises ClientError, BrokerError."""
    if target.startswith("__"):
        raise ClientError(f"{target} is an internal topic; use --into with another topic")
    try:
        (topic,) = await admin.topics([target])
    except BrokerError as error:
        if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            raise
        await admin.create_topic(target, partitions=partitions)
        return
    if len(topic.partitions) < partitions:
        raise ClientError(
            f"{target} has {counted(len(topic.partitions), 'partition')} and needs {partitions}: "
            f"`{command_line('ottla topics alter {} --partitions {}', target, partitions)}` adds them"
        )
    if append:
        return
    numbers = [partition.partition for partition in topic.partitions]
    ends = await admin.offsets({(target, number): OffsetSpec.LATEST for number in numbers})
    if any(end.offset > 0 for end in ends.values()):
        raise ClientError(f"{target} already has records; use --append to add these, or --into with another topic")


async def unique_records(admin: Admin, copies: Sequence[StrayLogCopy]) -> AsyncIterator[list[Record]]:
    """Yield the records of one partition's copies in pages, each once: leader epoch and offset identify a record."""
    seen: dict[int, list[range]] = {}
    for copy in copies:
        offset, partition_name = copy.log.log_start_offset, f"{copy.log.topic}-{copy.log.partition}"
        aborted = await _aborted_batches(admin, copy)
        by_epoch: dict[int, range] = {}
        while data := await admin.read_stray_log(copy.node_id, copy.log.folder, offset):
            records = []
            for position, header in iter_headers(data):
                epoch = header.partition_leader_epoch
                if not header.is_control and header not in aborted:
                    records += [
                        record
                        for record in decode_with_placeholders(data[position : position + header.size], partition_name)
                        if record.offset >= offset
                        and not any(record.offset in offsets for offsets in seen.get(epoch, ()))
                    ]
                start = by_epoch[epoch].start if epoch in by_epoch else max(offset, header.base_offset)
                offset = header.next_offset
                by_epoch[epoch] = range(start, offset)
            yield records
        for epoch, offsets in by_epoch.items():
            seen.setdefault(epoch, []).append(offsets)


async def _aborted_batches(admin: Admin, copy: StrayLogCopy) -> AbortedBatches:
    """Find the transactions that a copy shows as aborted. One without a marker may have been committed."""
    aborted: list[AbortedTransaction] = []
    first_offsets: dict[int, int] = {}
    offset = copy.log.log_start_offset
    while data := await admin.read_stray_log(copy.node_id, copy.log.folder, offset):
        for position, header in iter_headers(data):
            if (marker := marker_at(data, position, header)) is not None:
                first_offset = first_offsets.pop(header.producer_id, header.base_offset)
                if not marker.commit:
                    aborted.append(AbortedTransaction(header.producer_id, first_offset, header.base_offset))
            elif header.is_control:
                # Compaction has emptied the marker.
                first_offsets.pop(header.producer_id, None)
            elif header.is_transactional:
                first_offsets.setdefault(header.producer_id, header.base_offset)
        offset = end_offset(data)
    return AbortedBatches(aborted)
