"""Finds and restores stray logs: records of partitions whose metadata was lost."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence
from typing import NamedTuple

from ottla.client.admin import Admin
from ottla.client.errors import BrokerError, ClientError
from ottla.client.offsets import OffsetSpec
from ottla.client.producer import Producer
from ottla.errors import ErrorCode, OttlaError
from ottla.records.batch import CONTROL_BIT, iter_headers
from ottla.records.record import Record, decode_batch
from ottla.v1 import admin_pb2 as pb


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
    found = StrayLogSurvey([], [])

    async def ask(node_id: int) -> None:
        try:
            # No topic has an empty name, so the response contains only stray logs.
            answer = await admin.log_dir(node_id, [""])
        except OttlaError:
            found.silent.append(node_id)
        else:
            found.copies.extend(StrayLogCopy(node_id, each) for each in answer.stray_logs)

    async with asyncio.TaskGroup() as tasks:
        for broker in (await admin.describe_cluster()).brokers:
            if broker.fenced:
                found.silent.append(broker.node_id)
            else:
                tasks.create_task(ask(broker.node_id))
    found.silent.sort()
    found.copies.sort(key=lambda each: (each.log.topic, each.log.partition, each.node_id))
    return found


def fullest_copies(copies: Iterable[StrayLogCopy]) -> dict[int, StrayLogCopy]:
    """Return the most complete copy of each partition of a topic, as in a leader election: by leader epoch, then by end
    offset.

    Raises ClientError for a partition without a readable copy.
    """
    best: dict[int, StrayLogCopy] = {}
    for copy in copies:
        known = best.get(copy.log.partition)
        if known is None or _rank(copy) > _rank(known):
            best[copy.log.partition] = copy
    for number, copy in sorted(best.items()):
        if copy.log.error:
            raise ClientError(
                f"no stray log of {copy.log.topic}-{number} can be read; node {copy.node_id} reports: {copy.log.error}"
            )
    return dict(sorted(best.items()))


def _rank(copy: StrayLogCopy) -> tuple[bool, int, int, int]:
    log = copy.log
    return not log.error, log.latest_leader_epoch, log.log_end_offset, -copy.node_id


async def restore_stray_logs(bootstrap: str, copies: Sequence[StrayLogCopy], target: str, *, append: bool) -> int:
    """Publish the records of a topic's stray logs to the same partitions of `target`. Returns their number.

    Records keep their keys, headers and timestamps, and get new offsets. A missing topic is created. A topic that has
    records is rejected, unless `append` is set. Raises ClientError, BrokerError, NoBrokerError.
    """
    best = fullest_copies(copies)
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        await prepare_target(admin, target, max(best) + 1, append=append)
        count = 0
        try:
            for number, copy in best.items():
                async for records in _pages(admin, copy):
                    deliveries = [
                        await producer.send(
                            target,
                            each.value,
                            key=each.key,
                            partition=number,
                            headers=each.headers,
                            timestamp_ms=each.timestamp_ms,
                        )
                        for each in records
                    ]
                    await asyncio.gather(*deliveries)
                    count += len(records)
        except OttlaError as error:
            raise ClientError(
                f"failed after {count} records for {target}: {error}. The stray logs are unchanged: delete "
                f"the records in {target} before you try again"
            ) from error
    return count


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
            f"{target} has {len(topic.partitions)} partitions and needs {partitions}: "
            f"`ottla topics alter {target} --partitions {partitions}` adds them"
        )
    if append:
        return
    numbers = [each.partition for each in topic.partitions]
    ends = await admin.offsets({(target, each): OffsetSpec.LATEST for each in numbers})
    if any(found.offset > 0 for found in ends.values()):
        raise ClientError(f"{target} already has records; use --append to add these, or --into with another topic")


async def _pages(admin: Admin, copy: StrayLogCopy) -> AsyncIterator[list[Record]]:
    offset = copy.log.log_start_offset
    while True:
        data = await admin.read_stray_log(copy.node_id, copy.log.folder, offset)
        if not data:
            return
        records = []
        for position, header in iter_headers(data):
            if not header.attributes & CONTROL_BIT:
                records += [each for each in decode_batch(data, position) if each.offset >= offset]
            offset = header.next_offset
        yield records
