"""Lists scheduled records in pages, ordered by time.

No index is kept for that: each coordinator passes over its batches in memory, which are limited, and reads only those
that a page may show. A page ends where the first coordinator has stopped, so the next one misses nothing.
"""

import base64
import math
from collections.abc import Sequence
from functools import partial
from itertools import batched

import msgspec

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.messaging.delays.changes import StoredBatch
from ottla.cluster.messaging.delays.records import PLACE_BITS, DelayKey, DelayValue, key_bits_of
from ottla.cluster.messaging.delays.regrouping import waiting_records
from ottla.cluster.messaging.delays.schedule_messages import ListedRecord, ListPage, ListPosition, ScheduleReply
from ottla.cluster.messaging.delays.scheduled_ids import RecordId, VersionId
from ottla.cluster.messaging.delays.stored_batches import DelayShard, read_batch, work_on
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.records.record import Record

RECORD_BYTES_MAX = 1 << 20
"""A larger record is listed without its content."""
PAGE_BYTES = 900_000
"""A page ends with the record that reaches this size. As text, it then fits into the response that clients accept."""
ROW_BYTES = 300
HEADER_BYTES = 16
READ_BYTES_MAX = 1 << 20
READ_BATCHES_MAX = 500
"""What a coordinator reads for one page, apart from a single larger batch."""
SPARE_FACTOR, SPARE_RECORDS = 1.25, 10
BATCHES_PER_STEP = 5000
_AFTER_ITS_RECORDS = 1 << PLACE_BITS


async def list_shard(shard: DelayShard, page: ListPage, version: int) -> ScheduleReply:
    """Return a coordinator's part of a page. Raises CoordinatorError, and the errors of its log."""
    machine, yield_budget = shard.require_loaded(), YieldBudget()
    max_batches = page.max_records if page.key is None else READ_BATCHES_MAX
    first = await _first_batches(shard, page, max_batches + 1, yield_budget)
    rows, size, read_bytes = list[ListedRecord](), 0, 0
    for number, position in enumerate(first, 1):
        delivery = machine.waiting.get(position.name)
        if delivery is not None and (batch := await read_batch(shard, delivery, version)):
            read_bytes += len(batch.value.batch)
            for row in await work_on(batch.value, partial(_rows, batch, position, page)):
                rows.append(row)
                if (size := size + row.size) >= PAGE_BYTES or len(rows) > page.max_records:
                    return ScheduleReply(records=rows, listed_until=row.position)
        if number < len(first) and (number == max_batches or read_bytes >= READ_BYTES_MAX):
            return ScheduleReply(records=rows, listed_until=position)
        await yield_budget.pause()
    return ScheduleReply(records=rows)


async def _first_batches(
    shard: DelayShard, page: ListPage, count: int, yield_budget: YieldBudget
) -> list[ListPosition]:
    """Return the ends of the first batches that may have records for a page."""
    machine, number = shard.machine, page.shard
    topic, bits = machine.topics.get(page.topic_id), key_bits_of([page.key])
    if topic is None:
        return []
    first: list[tuple[int, int, int, str, int]] = []
    deliveries = machine.versions_of(page.label) if page.label else list(machine.waiting.values())
    for portion in batched(deliveries, BATCHES_PER_STEP, strict=False):
        ends = [
            (each.due_ms, each.place, number, each.name, _AFTER_ITS_RECORDS)
            for each in portion
            if each.topic is topic and each.key_bits & bits == bits
        ]
        first = sorted(first + [end for end in ends if page.after is None or end > page.after])[:count]
        await yield_budget.pause()
    return [ListPosition(*end) for end in first]


def _rows(batch: StoredBatch, end: ListPosition, page: ListPage, value: DelayValue) -> list[ListedRecord]:
    rows, named = list[ListedRecord](), value.named
    name = batch.name if value.origin is None else DelayKey.parse(value.origin.name)
    for index, record in waiting_records(value).items():
        position = end._replace(record=index)
        if page.key not in (None, record.key) or (page.after is not None and position <= page.after):
            continue
        size = _size_of(record)
        shown, size = (record, ROW_BYTES + size) if size <= RECORD_BYTES_MAX else (None, ROW_BYTES)
        if named is None:
            record_id = RecordId(page.shard, name.target.partition, name.request, index)
            rows.append(ListedRecord(position, str(record_id), shown, size, batch.delivery.held_because))
        else:
            cron = (named.cron, named.time_zone) if named.repeats else ("", "")
            version_id, reason = VersionId(named.number, named.name), batch.delivery.held_because
            size += 8 * len(named.name)
            rows.append(ListedRecord(position, str(version_id), shown, size, reason, named.name, *cron))
        if len(rows) > page.max_records:
            break
    return rows


def _size_of(record: Record) -> int:
    headers = sum(HEADER_BYTES + len(key.encode()) + len(value or b"") for key, value in record.headers)
    return len(record.key or b"") + len(record.value or b"") + headers


def page_shares(waiting: Sequence[int], max_records: int) -> dict[int, int]:
    """Return how many records to ask of each coordinator that has any: somewhat more than its share of a page.

    Reading is most of the work. If one coordinator has all the earliest records, the page is only shorter.
    """
    return {
        shard: min(max_records, SPARE_RECORDS + math.ceil(SPARE_FACTOR * max_records * count / sum(waiting)))
        for shard, count in enumerate(waiting)
        if count
    }


def merge_pages(parts: Sequence[ScheduleReply], max_records: int) -> tuple[list[ListedRecord], ListPosition | None]:
    """Return the page of all coordinators, and where the next one begins if there may be one."""
    until = min((part.listed_until for part in parts if part.listed_until is not None), default=None)
    rows = [row for part in parts for row in part.records if until is None or row.position <= until]
    rows.sort(key=lambda row: row.position)
    size = 0
    for number, row in enumerate(rows[:-1], 1):
        if (size := size + row.size) >= PAGE_BYTES or number == max_records:
            return rows[:number], row.position
    return rows, until


def encode_token(position: ListPosition | None) -> str:
    """Return the token of the page after a position; empty for none."""
    return "" if position is None else base64.urlsafe_b64encode(msgspec.msgpack.encode(position)).decode()


def decode_token(token: str) -> ListPosition | None:
    """Undo `encode_token`. Raises InvalidRequestError."""
    try:
        return msgspec.msgpack.decode(base64.urlsafe_b64decode(token), type=ListPosition) if token else None
    except ValueError, msgspec.MsgspecError:
        raise InvalidRequestError("page_token is invalid: use the next_page_token of the previous page") from None
