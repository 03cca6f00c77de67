"""Sends rows of the outbox to the cluster, and tracks the result of each."""

import asyncio
import logging
from collections import defaultdict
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

OF_THE_TOPIC = (
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.INVALID_TOPIC_EXCEPTION,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
)
"""Errors that affect every record of the topic."""

REFUSALS = (BrokerError, RecordTooLargeError, DatabaseError)
"""Errors that refuse a record, unless they are `retriable`."""


class OutboxBatch:
    """Sends some rows, none before an earlier one of its key. Rows that are neither sent nor refused keep waiting."""

    def __init__(self, producer: Producer, closed: "ClosedTopics") -> None:
        """producer: its batches are large enough for all rows, so rows for the same partition arrive together."""
        self._producer = producer
        self._closed = closed
        self.sent: list[int] = []
        """The ids of sent rows."""
        self.refused: dict[int, str] = {}
        """Row id -> why the topic refuses this record."""
        self.trouble: OttlaError | None = None
        """Why the cluster accepts nothing at the moment."""

    async def send(self, rows: Sequence[Waiting]) -> None:
        """Send the rows; returns when the result of each is known. Raises ClientError when the cluster is
        unavailable.
        """
        for topic in dict.fromkeys(row.topic for row in rows):
            await self._look_at(topic)
        ready = [row for row in rows if row.topic not in self._closed]
        # A batch is refused as a whole, even if only one record is the reason.
        doubtful = [
            row for row, error in zip(ready, await self._deliver(*ready), strict=True) if self._is_refused(row, error)
        ]
        for row in doubtful:
            if self.trouble is not None or row.topic in self._closed:
                continue
            (error,) = await self._deliver(row)
            if self._is_refused(row, error):
                self.refused[row.id] = str(error)
                log.error(
                    "record %d of ottla_outbox was refused and stays there; set its error to NULL to send it again: %s",
                    *(row.id, error),
                )

    async def _look_at(self, topic: str) -> None:
        """Check that a topic exists. `send` then need not look it up, and has queued all rows before the first batch
        leaves.
        """
        try:
            await self._producer.partitions_for(topic)
        except BrokerError as error:
            if error.code not in OF_THE_TOPIC:
                raise
            self._closed.add(topic, error)

    async def _deliver(self, *rows: Waiting) -> list[OttlaError | None]:
        return await asyncio.gather(*map(self._deliver_one, rows))

    async def _deliver_one(self, row: Waiting) -> OttlaError | None:
        try:
            headers = msgspec.json.decode(row.headers, type=list[Header])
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
            self.sent.append(row.id)
        elif error.retriable or not isinstance(error, REFUSALS):
            self.trouble = error
        elif error.code in OF_THE_TOPIC:
            self._closed.add(row.topic, error)
        else:
            return True
        return False


class ClosedTopics:
    """Tracks the topics that accept nothing at the moment, and how long to wait for each."""

    def __init__(self) -> None:
        self._until_s: dict[str, float] = {}
        self._outages: defaultdict[str, Outage] = defaultdict(
            lambda: Outage("records in ottla_outbox cannot be sent to a topic")
        )

    def __contains__(self, topic: str) -> bool:
        return topic in self._until_s

    def add(self, topic: str, error: Exception) -> None:
        """Note that a topic refuses all records."""
        now_s = asyncio.get_running_loop().time()
        self._until_s[topic] = now_s + self._outages[topic].failed(error, now_s)

    def names(self) -> Sequence[str]:
        """Return the topics that accept nothing yet."""
        now_s = asyncio.get_running_loop().time()
        self._until_s = {name: until for name, until in self._until_s.items() if until > now_s}
        return tuple(self._until_s)
