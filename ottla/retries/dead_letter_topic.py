"""The topic of a group's dead letters."""

from collections.abc import Awaitable, Iterable, Sequence
from itertools import batched
from typing import NamedTuple

from ottla.records.record import Record
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_index import DeadLetterIndex
from ottla.retries.core.dead_letter_records import (
    CHECKPOINT,
    DeadLetterDecision,
    DeadLetterRecord,
    DeadLetterVerdict,
    FailureReason,
    RecordOrigin,
    dead_letter_headers,
    decision_headers,
    read,
)
from ottla.retries.core.redrive import RedrivenRecord
from ottla.retries.ports import Logs, NewRecord, RecordGoneError
from ottla.retries.record_lookup import CacheBudget, RecordLookup

ABOUT_MAX = 10_000
"""The maximum number of dead letters that one record decides about."""
SINGLE_READ_BYTES = 32 << 10
"""Old dead letters that are still open often lie far apart."""


class SourcePartition(NamedTuple):
    """A partition, as read by a group."""

    group: str
    topic: str
    partition: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"

    def origin(self, record: Record, topic_id: str) -> RecordOrigin:
        """Return the position of a record of this partition. `topic_id` is "" if unknown."""
        return RecordOrigin(self.topic, self.partition, record.offset, record.timestamp_ms, self.group, topic_id)


class DeadLetterTopic:
    """Writes and reads dead letters, with their origin and reason, and the decisions about them."""

    def __init__(self, logs: Logs, group: str, cache_budget: CacheBudget | None = None) -> None:
        self._logs = logs
        self.topic = topic_names.dead_letters(group)
        self._copies = RecordLookup(logs, self.topic, 0, cache_budget)

    def clear_cache(self) -> None:
        """Release the memory of the dead letters that were read."""
        self._copies.clear()

    async def send_to_dead_letters(
        self, source: SourcePartition, record: Record, reason: FailureReason, topic_id: str
    ) -> Awaitable[int]:
        """Begin to write a dead letter. The result is its number, once all in-sync replicas have it.

        Args:
            topic_id: The id of the source topic, "" if unknown.
        """
        headers = dead_letter_headers(record.headers, source.origin(record, topic_id), reason)
        return await self._logs.send(self.topic, 0, NewRecord(record.key, record.value, headers))

    async def decide(self, verdict: DeadLetterVerdict, about: Sequence[int], checkpoint: str = "") -> None:
        """Write a decision about dead letters; returns when all in-sync replicas have it.

        A checkpoint needs a decision that fits into one record.
        """
        assert not checkpoint or len(about) <= ABOUT_MAX
        for part in batched(about, ABOUT_MAX, strict=False):
            headers = decision_headers(verdict, part)
            headers += [(CHECKPOINT, checkpoint.encode())] if checkpoint else []
            stored = await self._logs.send(self.topic, 0, NewRecord(None, None, headers))
            await stored

    async def record(self, at: int) -> Record:
        """Return a dead letter, or an edited version of it, as it was in the source except for its offset. Raises
        RecordGoneError.
        """
        stored = await self._copies.record(at)
        decoded = read(*stored)
        return (
            stored if decoded is None else stored._replace(headers=decoded.headers, timestamp_ms=decoded.timestamp_ms)
        )

    async def dead_letter(self, number: int) -> DeadLetterRecord:
        """Return a dead letter with its origin and reason. Raises RecordGoneError."""
        decoded = read(*await self._copies.record(number))
        if not isinstance(decoded, DeadLetterRecord):
            raise RecordGoneError(f"{self.topic} has no dead letter at {number}")
        return decoded

    async def of_key(self, source: SourcePartition, key: bytes, start: int) -> tuple[list[RedrivenRecord], int]:
        """Return the undecided dead letters of a key from the offset `start` on, and the offset up to which they were
        read.
        """
        undecided: dict[int, RedrivenRecord] = {}
        at = start
        while records := await self._logs.read(self.topic, 0, at):
            for record in records:
                at = record.offset + 1
                decoded = read(*record)
                if isinstance(decoded, DeadLetterDecision):
                    _apply(decoded, undecided)
                elif isinstance(decoded, DeadLetterRecord) and decoded.key == key and _is_of(decoded, source):
                    number = decoded.number
                    undecided[number] = RedrivenRecord(decoded.source.offset, number, number)
        return list(undecided.values()), at


async def read_older(logs: Logs, topic: str, index: DeadLetterIndex, numbers: Iterable[int]) -> None:
    """Add some of its `missing` dead letters to an index. Raises RecordGoneError."""
    fetched: dict[int, Record] = {}
    for number in numbers:
        if number not in fetched:
            fetched = {record.offset: record for record in await logs.read(topic, 0, number, SINGLE_READ_BYTES)}
        record, edit = read(*fetched[number]) if number in fetched else None, None
        if (at := index.open.edits.get(number)) is not None:
            edit = next((read(*each) for each in await logs.read(topic, 0, at, 1) if each.offset == at), None)
        index.add_older(
            number,
            record if isinstance(record, DeadLetterRecord) else None,
            edit if isinstance(edit, DeadLetterDecision) else None,
        )


def _apply(decision: DeadLetterDecision, undecided: dict[int, RedrivenRecord]) -> None:
    for number in decision.about:
        dead_letter = undecided.pop(number, None)
        if dead_letter is not None and decision.verdict is DeadLetterVerdict.EDITED:
            undecided[number] = dead_letter._replace(at=decision.number)


def _is_of(dead_letter: DeadLetterRecord, source: SourcePartition) -> bool:
    return dead_letter.source[:2] == (source.topic, source.partition)
