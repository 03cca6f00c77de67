"""Read over gRPC and HTTP: streams a topic's records to a client that keeps its own cursor."""

import asyncio
import math
from collections.abc import Awaitable, Callable

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.cluster.failover.controller_client import ControllerUnavailableError
from ottla.cluster.limits.call_throttle import PAUSE_MAX_S, CallThrottle
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.limits.send_budget import Reservation, UnreadResponsesError
from ottla.cluster.listeners.grpc.handlers import plain_records
from ottla.cluster.listeners.grpc.handlers.messaging.consume import (
    DEFAULT_RESPONSE_BYTES,
    KEEPALIVE_FRACTION,
    KEEPALIVE_MS_MAX,
    KEEPALIVE_MS_MIN,
    MAX_BYTES_PER_RESPONSE,
    MAX_KEEPALIVES_PER_STEP,
    RESPONSE_BYTES_MAX,
)
from ottla.cluster.messaging.consumers.record_too_large import exceeds_response
from ottla.cluster.messaging.log_access.batch_read import READ_BYTES
from ottla.cluster.messaging.log_access.dependencies import NotServingError
from ottla.cluster.messaging.reading.cursor import CURSOR_BYTES_MAX, KEYS_MAX, parse_cursor
from ottla.cluster.messaging.reading.open_batches import OpenBatches
from ottla.cluster.messaging.reading.read_options import ReadOptions
from ottla.cluster.messaging.reading.read_service import ReadService
from ottla.cluster.messaging.reading.topic_reader import OPEN_TRANSACTIONS_MAX, TopicReader
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import TOPIC
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.services.offsets import OffsetQuery
from ottla.common.rounds import RoundLimiter
from ottla.kraft.metadata.client_quotas import CONSUMER_BYTE_RATE
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.records.placeholders import placeholder_reason
from ottla.records.record import Record
from ottla.v1 import messaging_pb2 as pb

REQUEST_BYTES_MAX = 16 << 10
"""The request stays in memory for as long as its call."""
RESPONSE_BYTES_MIN = 2 * CURSOR_BYTES_MAX
RESPONSE_OVERHEAD = CURSOR_BYTES_MAX + 20 * OPEN_TRANSACTIONS_MAX
RECORD_OVERHEAD = 10
"""What a response adds to each record at most: its partition and its length."""
SCAN_PAUSE_S = 0.001
"""Follows a large read whose records were mostly filtered out. Other readers pause while their responses are sent."""
MOVED_CURSOR_S = 0.1
"""A cursor that has moved without records is sent this long after the previous response. A conditional publish with the
older one could conflict with aborted records, or be too old."""
ROOM_CHECK_S = 0.05
"""While unread responses fill the listener's budget, a reader looks for room this often."""
ROOM_TIMEOUT_S = 5.0
"""Then its call ends. Behind a proxy, the unread responses may be those of other clients, which never read them."""

WriteResponse = Callable[[pb.ReadResponse], Awaitable[None]]


class GrpcRead:
    """Serves the Read calls of one listener."""

    def __init__(
        self,
        service: ReadService,
        metadata_view: MetadataView,
        authorizer: Authorizer,
        quotas: ClientQuotas,
        traffic: TrafficCounters,
    ) -> None:
        self.service = service
        self.quotas = quotas
        self.traffic = traffic
        self.keepalive_timers = CoarseTimers(MAX_KEEPALIVES_PER_STEP)
        self._metadata_view = metadata_view
        self._authorizer = authorizer
        self._start_limiter = RoundLimiter()

    async def serve(
        self, caller: Caller, request: pb.ReadRequest, reservation: Reservation, write: WriteResponse
    ) -> None:
        """Check limits, rights and quotas, and write responses. Returns only with `stop_when_caught_up`.

        Raises OttlaError, and the errors of `write`.
        """
        options = _options(request)
        try:
            await self.check_rights(caller, request.topic)
            await self._start_limiter.acquire()
            async with self.service.open_reader(options, _keepalive_s(request)) as reader:
                with reservation:
                    await _ReadSession(self, caller, request, reader, reservation).send_responses(write)
        except ControllerUnavailableError as error:
            # Its own status would be DEADLINE_EXCEEDED, which clients do not retry.
            raise NotServingError(f"this node cannot read now, so try another one: {error}") from None

    async def check_rights(self, caller: Caller, topic: str) -> None:
        """Raise AuthorizationError, or ControllerUnavailableError if this node's ACLs may be stale."""
        self._authorizer.authorize(caller, "Read", TOPIC, topic)
        await self._metadata_view.confirm_acls()


class _ReadSession:
    """Builds one response at a time, so a client that does not read stops only its own reader."""

    def __init__(
        self, handler: GrpcRead, caller: Caller, request: pb.ReadRequest, reader: TopicReader, reservation: Reservation
    ) -> None:
        self._handler = handler
        self._caller = caller
        self._request = request
        self._reader = reader
        self._reservation = reservation
        self._throttle = CallThrottle(handler.quotas, caller, CONSUMER_BYTE_RATE)
        self._keys = _keys_of(request)
        self._max_bytes = min(request.max_response_bytes or DEFAULT_RESPONSE_BYTES, RESPONSE_BYTES_MAX)
        self._keepalive_s = _keepalive_s(request)
        self._now_s = asyncio.get_running_loop().time
        self._sent_s = -math.inf
        """When the previous response was written."""
        self._prepaid_bytes = 0
        """What the quota has counted for the open batches, and their responses have not used up."""
        self._blocked_since_s: float | None = None
        """Since when the reader has had work, but no room for a response."""

    async def send_responses(self, write: WriteResponse) -> None:
        """Confirm the start, and then send records, moved cursors and keepalives."""
        reader, has_sent_caught_up = self._reader, False
        response = pb.ReadResponse()
        while True:
            response.caught_up = reader.has_caught_up and not has_sent_caught_up
            if response.records or response.caught_up or reader.skipped_partitions or self._now_s() >= self._due_s():
                await self._complete(response)
                await write(response)
                if response.caught_up and self._request.stop_when_caught_up:
                    return
                has_sent_caught_up, self._sent_s = reader.has_caught_up, self._now_s()
                response = pb.ReadResponse()
            self._reservation.resize(self._held_bytes())
            reader.changed.clear()
            reader.check_topic()
            if pause_s := self._pause_s():
                await self._wait_for_changes(min(pause_s, self._due_s() - self._now_s()))
            await self._handler.service.steps.acquire()
            reader.check_topic()
            if not self._pause_s():
                await self._add_next_records(response)

    def _due_s(self) -> float:
        """Return when the next response is due, even without records."""
        return self._sent_s + (MOVED_CURSOR_S if self._reader.has_moved else self._keepalive_s)

    def _pause_s(self) -> float:
        """Return how long there is nothing to do, unless the reader changes. A reader with open batches never waits.

        Raises UnreadResponsesError.
        """
        if self._reader.batches is not None:
            return 0.0
        if not self._reader.has_work:
            return self._keepalive_s
        if not self._reservation.room_bytes:
            self._blocked_since_s = self._blocked_since_s or self._now_s()
            if self._now_s() - self._blocked_since_s > ROOM_TIMEOUT_S:
                raise UnreadResponsesError
            return ROOM_CHECK_S
        return 0.0 if self._handler.quotas.is_empty else min(self._throttle.longest_wait()[0], PAUSE_MAX_S)

    async def _wait_for_changes(self, wait_s: float) -> None:
        due = self._handler.keepalive_timers.add(self, self._now_s(), wait_s)
        try:
            await self._reader.changed.wait()
        finally:
            due.cancel(self)

    def on_timeout(self) -> None:
        """End the wait for changes."""
        self._reader.changed.set()

    async def _add_next_records(self, response: pb.ReadResponse) -> None:
        quotas, work = self._handler.quotas, self._read_and_decode(response)
        await (work if quotas.is_empty else quotas.timed(self._caller, work))

    async def _read_and_decode(self, response: pb.ReadResponse) -> None:
        reader, quotas = self._reader, self._handler.quotas
        if reader.batches is None:
            if self._prepaid_bytes > READ_BYTES // 2:
                await asyncio.sleep(SCAN_PAUSE_S)
            self._reservation.resize(READ_BYTES)
            await reader.open_batches(max(quotas.limit_to_burst(self._caller, CONSUMER_BYTE_RATE, READ_BYTES), 1))
            self._prepaid_bytes = 0 if reader.batches is None else reader.batches.size
            quotas.charge_quota(self._caller, CONSUMER_BYTE_RATE, self._prepaid_bytes)
        if (batches := reader.batches) is not None:
            await batches.decode_records()
            if self._reservation.room_bytes:
                reader.advance_cursor(self._put_records(response, batches))
            else:
                # The client does not read its other responses, and decompressed batches can be far above READ_BYTES.
                reader.drop_batches()
                return
        self._blocked_since_s = None

    def _put_records(self, response: pb.ReadResponse, batches: OpenBatches) -> int:
        """Add the decoded records that match and fit, and return how many were added or filtered out."""
        room_bytes, text = min(self._max_bytes - RESPONSE_OVERHEAD, MAX_BYTES_PER_RESPONSE), self._request.text
        records, partition = response.records, batches.partition
        for count, record in enumerate(batches.records):
            if self._keys is None or self._matches(record, partition, self._keys):
                room_bytes -= plain_records.encoded_size(record, text=text) + RECORD_OVERHEAD
                if room_bytes < 0 and records:
                    return count
                plain_records.put(records.add(partition=partition).record, record, text=text)
        return len(batches.records)

    def _matches(self, record: Record, partition: int, keys: frozenset[bytes]) -> bool:
        """A batch that cannot be decoded may contain a key, so its placeholder is sent, too."""
        if record.key is not None:
            return record.key in keys
        return placeholder_reason(f"{self._request.topic}-{partition}", record) is not None

    async def _complete(self, response: pb.ReadResponse) -> None:
        """Add the cursor to a response, check it, and count it."""
        topic = self._request.topic
        response.cursor, self._reader.has_moved = self._reader.cursor_text(), False
        if open_transactions := self._reader.open_transactions():
            response.held_back.offsets.update(open_transactions)
        if response.caught_up:
            response.original_partitions = self._reader.original_partitions
        if skipped := self._reader.skipped_partitions:
            response.skipped_partitions.extend(skipped)
            skipped.clear()
        size = response.ByteSize()
        self._reservation.resize(self._held_bytes() + size)
        await self._handler.check_rights(self._caller, topic)
        if not response.records:
            return
        if size > self._max_bytes:
            raise exceeds_response(topic, response.records[0].partition, response.records[0].record.offset, size)
        # Compressed batches count with the size of their responses.
        self._handler.quotas.charge_quota(self._caller, CONSUMER_BYTE_RATE, max(size - self._prepaid_bytes, 0))
        self._prepaid_bytes = max(self._prepaid_bytes - size, 0)
        counters = self._handler.traffic.served(topic)
        counters.records_out += len(response.records)
        counters.bytes_out += size

    def _held_bytes(self) -> int:
        batches = self._reader.batches
        return 0 if batches is None else batches.size + batches.unpacker.unpacked_bytes


def _options(request: pb.ReadRequest) -> ReadOptions:
    """Check a request. Raises InvalidRequestError."""
    if (size := request.ByteSize()) > REQUEST_BYTES_MAX:
        raise InvalidRequestError(f"the request has {size} bytes, and the maximum for Read is {REQUEST_BYTES_MAX}")
    if not request.topic:
        raise InvalidRequestError("the request has no topic: set `topic`, also together with a cursor")
    if request.HasField("key") and request.key_text:
        raise InvalidRequestError("the request has both key and key_text: set only one")
    if (value := request.keepalive_ms) and not KEEPALIVE_MS_MIN <= value <= KEEPALIVE_MS_MAX:
        raise InvalidRequestError(f"keepalive_ms is {value}: use {KEEPALIVE_MS_MIN} to {KEEPALIVE_MS_MAX}, or omit it")
    if (value := request.max_response_bytes) and value < RESPONSE_BYTES_MIN:
        raise InvalidRequestError(f"max_response_bytes is {value}: use at least {RESPONSE_BYTES_MIN}, or omit it")
    if (value := min(request.start_offsets.values(), default=0)) < 0:
        raise InvalidRequestError(f"start_offsets has the offset {value}: use `start` for the beginning or the end")
    if (keys := _keys_of(request)) is not None and len(keys) > KEYS_MAX:
        raise InvalidRequestError(
            f"the request has {len(keys)} keys, and the maximum is {KEYS_MAX}: omit them to read all keys"
        )
    if request.key_partition_only and (keys is None or request.partitions):
        raise InvalidRequestError("key_partition_only chooses the partition by the key: set a key, and no partitions")
    start, timestamp_ms = _start(request)
    return ReadOptions(
        topic=request.topic,
        partitions=frozenset(request.partitions),
        start=start,
        timestamp_ms=timestamp_ms,
        tail=request.tail if request.HasField("tail") else None,
        offsets=dict(request.start_offsets),
        cursor=parse_cursor(request.cursor) if request.cursor else None,
        keys=keys,
        key_partition_only=request.key_partition_only,
        skips_deleted=request.skip_deleted,
        stops_at_end=request.stop_when_caught_up,
    )


def _keys_of(request: pb.ReadRequest) -> frozenset[bytes] | None:
    keys = [*request.keys, *(text.encode() for text in request.key_texts)]
    if request.HasField("key") or request.key_text:
        keys.append(request.key or request.key_text.encode())
    return frozenset(keys) or None


def _keepalive_s(request: pb.ReadRequest) -> float:
    return KEEPALIVE_FRACTION * (request.keepalive_ms or KEEPALIVE_MS_MAX) / 1000


def _start(request: pb.ReadRequest) -> tuple[OffsetQuery, int]:
    if request.start not in pb.StartPosition.values():
        raise InvalidRequestError(f"start is {request.start}, which this release does not support")
    if request.HasField("tail"):
        if request.tail < 0:
            raise InvalidRequestError(f"tail is {request.tail}: use the number of records for each partition")
        if request.start == pb.START_POSITION_EARLIEST or request.HasField("start_time"):
            raise InvalidRequestError("tail counts back from the end of each partition: omit start and start_time")
        return OffsetQuery.LATEST, -1
    if not request.HasField("start_time"):
        return OffsetQuery.LATEST if request.start == pb.START_POSITION_LATEST else OffsetQuery.EARLIEST, -1
    if request.start:
        raise InvalidRequestError("the request has both start and start_time: set only one")
    try:
        return OffsetQuery.TIMESTAMP, max(request.start_time.ToMilliseconds(), 0)
    except ValueError:
        raise InvalidRequestError(
            f"start_time is invalid with {request.start_time.seconds} seconds: use seconds since 1970, not milliseconds"
        ) from None
