"""Operations on a group's dead letters."""

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Any

from ottla.client.errors import BrokerError
from ottla.dead_letters.errors import DeadLetterNotFoundError
from ottla.dead_letters.redriver import Progress, Redriver
from ottla.errors import ErrorCode
from ottla.payloads.encoding import encode
from ottla.records.record import Header
from ottla.retries.core.dead_letter_index import DeadLetterEntry, DeadLetterStatus
from ottla.retries.core.dead_letter_records import DeadLetterRecord, DeadLetterVerdict, decision_headers
from ottla.retries.dead_letter_topic import DeadLetterTopic
from ottla.retries.ports import Logs, NewRecord, RecordGoneError


class OpenDeadLetters:
    """A group's dead letters: the object that `async with ottla.DeadLetters(...)` returns."""

    def __init__(self, logs: Logs, group: str) -> None:
        self._group = group
        self._logs = logs
        self._topic = DeadLetterTopic(logs, group)
        self._redriver = Redriver(logs, group)

    async def find(
        self,
        *,
        topic: str | None = None,
        key: bytes | str | None = None,
        exception: str = "",
        since: datetime | None = None,
        status: DeadLetterStatus | None = DeadLetterStatus.WAITING,
    ) -> list[DeadLetterEntry]:
        """Return the dead letters that match all given filters, in the order in which they were written, without their
        values.

        exception: a part of the exception's name or message. status: by default those that wait; None: all. Raises
        DeadLetterNotFoundError for a group without a dead-letter topic.
        """
        name = key.encode() if isinstance(key, str) else key
        since_ms = 0 if since is None else int(since.timestamp() * 1000)
        return [
            each
            for each in await self._entries()
            if topic in (None, each.origin.topic, each.source.topic)
            and name in (None, each.key)
            and status in (None, each.status)
            and each.died_ms >= since_ms
            and (exception in each.reason.exception or exception in each.reason.message)
        ]

    async def dead_letter(self, number: int) -> tuple[DeadLetterEntry, DeadLetterRecord]:
        """Return a dead letter with its present key, value and headers. Raises DeadLetterNotFoundError."""
        await self._entries()
        entry = self._redriver.index.entry(number)
        if entry is None:
            raise DeadLetterNotFoundError(
                f"group {self._group} has no dead letter {number}; `ottla dead-letters list {self._group}` shows them"
            )
        try:
            stored = await self._topic.dead_letter(entry.number)
            now = await self._topic.record(entry.at)
        except RecordGoneError as error:
            raise DeadLetterNotFoundError(f"dead letter {number} was deleted: {error}") from error
        return entry, stored._replace(key=now.key, value=now.value, headers=now.headers)

    async def edit(
        self, number: int, value: Any, *, key: bytes | str | None = None, headers: Sequence[Header] | None = None
    ) -> None:
        """Replace the value that the handler gets when the dead letter is redriven.

        value: bytes, text, None, or an object that is written as JSON. key, headers: None leaves them unchanged.
        Raises DeadLetterNotFoundError.
        """
        _, dead_letter = await self.dead_letter(number)
        kept = dead_letter.headers if headers is None else headers
        new = NewRecord(
            dead_letter.key if key is None else encode(key),
            encode(value),
            decision_headers(DeadLetterVerdict.EDITED, [number], kept, dead_letter.timestamp_ms),
        )
        await (await self._logs.send(self._topic.topic, 0, new))

    async def redrive(self, dead_letters: Iterable[DeadLetterEntry | int], progress: Progress | None = None) -> int:
        """Process dead letters again. Those of one key are processed in order, before newer records of the key.

        Each is redriven once, even if this call is interrupted and repeated. Returns how many were redriven by
        this call.
        """
        return await self._redriver.redrive(_numbers(dead_letters), progress or _ignored)

    async def discard(self, dead_letters: Iterable[DeadLetterEntry | int], progress: Progress | None = None) -> int:
        """Discard dead letters. Records that wait for them are then processed. Returns how many this call discarded."""
        return await self._redriver.discard(_numbers(dead_letters), progress or _ignored)

    async def _entries(self) -> Iterable[DeadLetterEntry]:
        try:
            return (await self._redriver.read_on()).entries()
        except BrokerError as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            raise DeadLetterNotFoundError(
                f"there is no topic {self._topic.topic}: no ottla.App has run with group {self._group}"
            ) from error


def _numbers(dead_letters: Iterable[DeadLetterEntry | int]) -> list[int]:
    return [each if isinstance(each, int) else each.number for each in dead_letters]


def _ignored(_count: int) -> None:
    return
