"""Sends rows of the outbox to the cluster, and tracks the result of each."""

import asyncio
import logging
from collections.abc import Sequence
from datetime import UTC, datetime

import msgspec

from ottla.client.errors import BrokerError, ClientError, RecordTooLargeError
from ottla.client.producer import Producer
from ottla.database.errors import DatabaseError
from ottla.database.waiting import Waiting
from ottla.errors import ErrorCode, OttlaError
from ottla.records.record import Header
from ottla.retries.outage import Outage

log = logging.getLogger("ottla")

TOPIC_ERRORS = (
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.INVALID_TOPIC_EXCEPTION,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
)
"""Errors that affect every record of the topic."""

REFUSALS = (BrokerError, RecordTooLargeError, DatabaseError)
"""Errors that refuse a record, unless they are `retriable`."""

_HEADERS = msgspec.json.Decoder(list[Header])


class OutboxBatch:
    """Sends rows of one topic, none before an earlier one of its key. A row that is neither sent nor refused waits."""

    def __init__(self, producer: Producer, closed: ClosedTopics) -> None:
        """The producer's batches must be large enough for all rows, so that the rows for a partition arrive
        together.
        """
        self._producer = producer
        self._closed = closed
        self.sent: list[Waiting] = []
        self.refused: list[tuple[Waiting, str]] = []
        """Each row with the reason why the topic refuses it."""
        self._is_interrupted = False
        """Whether the topic accepts nothing at the moment. Later rows must not overtake those that failed."""

    async def send(self, rows: Sequence[Waiting]) -> None:
        """Send the rows; returns when the result of each is known."""
        try:
            # `send` then need not look the topic up, and has queued all rows before the first batch leaves.
            await self._producer.partitions_for(rows[0].topic)
        except ClientError as unavailable:
            self._closed.add(rows[0].topic, unavailable)
            return
        rows = self._together(rows)
        # A batch is refused as a whole, even if only one record is the reason.
        doubtful = [
            row for row, error in zip(rows, await self._deliver(*rows), strict=True) if self._is_refused(row, error)
        ]
        held: set[bytes] = set()
        for row in doubtful:
            if self._is_interrupted:
                break
            if row.key in held:
                continue
            (error,) = await self._deliver(row)
            if self._is_refused(row, error):
                self.refused.append((row, str(error)))
                if row.key is not None:
                    held.add(row.key)
                log.error(
                    "record %d of ottla_outbox was refused and stays there%s; set its error to NULL to send it again, "
                    "or delete it: %s",
                    row.id,
                    "" if row.key is None else ", and later records of its key wait for it",
                    error,
                )

    def _together(self, rows: Sequence[Waiting]) -> list[Waiting]:
        """Return the rows that cannot overtake each other if they are sent at once. The others wait for the next round.

        Rows of a key share their fate only in one batch. A row that needs an upload, or that is refused before it gets
        into a batch, is the only one of its key.
        """
        chosen: list[Waiting] = []
        seen: set[bytes | None] = set()
        ended: set[bytes | None] = set()
        size = 0
        for row in rows:
            # Headers are less than twice as large in a record as in JSON.
            size += len(row.key or b"") + len(row.value or b"") + 2 * len(row.headers)
            is_in_first_batch = not self._producer.may_be_too_large(row.topic, size) and _has_headers(row)
            if row.key not in seen or (is_in_first_batch and row.key not in ended):
                chosen.append(row)
            seen.add(row.key)
            if not is_in_first_batch:
                ended.add(row.key)
        return chosen

    async def _deliver(self, *rows: Waiting) -> list[OttlaError | None]:
        return await asyncio.gather(*map(self._deliver_one, rows))

    async def _deliver_one(self, row: Waiting) -> OttlaError | None:
        try:
            headers = _HEADERS.decode(row.headers)
            at_ms = row.deliver_at_ms
            deliver_at = None if at_ms is None else datetime.fromtimestamp(at_ms / 1000, UTC)
            await self._producer.send_and_wait(
                row.topic, row.value, key=row.key, headers=headers, deliver_at=deliver_at
            )
        except msgspec.DecodeError as error:
            # A user has edited the row.
            return DatabaseError(f'its headers must look like [["name", "dmFsdWU="]]: {error}')
        except ClientError as error:
            return error
        return None

    def _is_refused(self, row: Waiting, error: OttlaError | None) -> bool:
        """Return whether the error is about this record or others of its batch. Other results are recorded here."""
        if error is None:
            self.sent.append(row)
        elif error.retriable or not isinstance(error, REFUSALS) or error.code in TOPIC_ERRORS:
            if not self._is_interrupted:
                self._closed.add(row.topic, error)
            self._is_interrupted = True
        else:
            return True
        return False


def _has_headers(row: Waiting) -> bool:
    try:
        _HEADERS.decode(row.headers)
    except msgspec.DecodeError:
        return False
    return True


class ClosedTopics:
    """Tracks the topics that accept nothing at the moment, and how long to wait for each."""

    def __init__(self) -> None:
        self._until_s: dict[str, float] = {}
        self._outages: dict[str, Outage] = {}

    def add(self, topic: str, error: Exception) -> None:
        """Record that a topic refuses all records."""
        now_s = asyncio.get_running_loop().time()
        outage = self._outages.setdefault(topic, Outage(f"records in ottla_outbox cannot be sent to {topic}"))
        self._until_s[topic] = now_s + outage.on_failure(error, now_s)

    def names(self) -> Sequence[str]:
        """Return the topics that accept nothing yet."""
        now_s = asyncio.get_running_loop().time()
        self._until_s = {name: until for name, until in self._until_s.items() if until > now_s}
        return tuple(self._until_s)
