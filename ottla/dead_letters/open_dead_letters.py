"""Operations on a group's dead letters."""

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Any

from ottla.client.errors import BrokerError
from ottla.common.commands import command_line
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

        Args:
            topic: The topic that the record was first written to, or read from.
            key: The record's key.
            exception: A part of the exception's name or message.
            since: The earliest time at which it was given up.
            status: By default those that wait; None for all.

        Raises:
            DeadLetterNotFoundError: The group has no dead-letter topic.
        """
        key_bytes = key.encode() if isinstance(key, str) else key
        since_ms = 0 if since is None else int(since.timestamp() * 1000)
        return [
            entry
            for entry in await self._entries(None if status == DeadLetterStatus.WAITING else 0)
            if topic in (None, entry.origin.topic, entry.source.topic)
            and key_bytes in (None, entry.key)
            and status in (None, entry.status)
            and entry.died_ms >= since_ms
            and (exception in entry.reason.exception or exception in entry.reason.message)
        ]

    async def dead_letter(self, number: int) -> tuple[DeadLetterEntry, DeadLetterRecord]:
        """Return a dead letter with its present key, value and headers.

        Args:
            number: Its offset in the dead-letter topic.

        Raises:
            DeadLetterNotFoundError: It does not exist.
        """
        await self._entries(None)
        if self._redriver.index.entry(number) is None:
            await self._entries(number)
        entry = self._redriver.index.entry(number)
        if entry is None:
            raise DeadLetterNotFoundError(
                f"group {self._group} has no dead letter {number}; "
                f"`{command_line('ottla dead-letters list {}', self._group)}` shows them"
            )
        try:
            stored = await self._topic.dead_letter(entry.number)
            current = await self._topic.record(entry.at)
        except RecordGoneError as error:
            raise DeadLetterNotFoundError(f"dead letter {number} was deleted: {error}") from error
        return entry, stored._replace(key=current.key, value=current.value, headers=current.headers)

    async def edit(
        self, number: int, value: Any, *, key: bytes | str | None = None, headers: Sequence[Header] | None = None
    ) -> None:
        """Replace the value that the handler gets when the dead letter is redriven.

        Args:
            number: Its offset in the dead-letter topic.
            value: Bytes, text, None, or an object that is written as JSON.
            key: A new key; None keeps the old one.
            headers: New headers; None keeps the old ones.

        Raises:
            DeadLetterNotFoundError: It does not exist.
        """
        _, dead_letter = await self.dead_letter(number)
        new_headers = dead_letter.headers if headers is None else headers
        new = NewRecord(
            dead_letter.key if key is None else encode(key),
            encode(value),
            decision_headers(DeadLetterVerdict.EDITED, [number], new_headers, dead_letter.timestamp_ms),
        )
        await (await self._logs.send(self._topic.topic, 0, new))

    async def redrive(self, dead_letters: Iterable[DeadLetterEntry | int], progress: Progress | None = None) -> int:
        """Process dead letters again. Those of one key are processed in order, before newer records of the key.

        Each is redriven once, even if this call is interrupted and repeated.

        Args:
            dead_letters: Entries from `find`, or their numbers.
            progress: Is called with the number of dead letters that were just processed.

        Returns:
            How many this call has redriven.

        Raises:
            NotRedrivableError: The topic of one of them was deleted, or you lack DESCRIBE on it, or no worker reads it.
        """
        return await self._redriver.redrive(_numbers(dead_letters), progress or _ignored)

    async def discard(self, dead_letters: Iterable[DeadLetterEntry | int], progress: Progress | None = None) -> int:
        """Discard dead letters. Records that wait for them are then processed.

        Args:
            dead_letters: Entries from `find`, or their numbers.
            progress: Is called with the number of dead letters that were just processed.

        Returns:
            How many this call has discarded.
        """
        return await self._redriver.discard(_numbers(dead_letters), progress or _ignored)

    async def _entries(self, first: int | None) -> Iterable[DeadLetterEntry]:
        try:
            return (await self._redriver.read_on(first)).entries()
        except BrokerError as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            raise DeadLetterNotFoundError(
                f"there is no topic {self._topic.topic}: no ottla.App has run with group {self._group}, "
                "and no call of Consume or Pull has made a dead letter in it"
            ) from error


def _numbers(dead_letters: Iterable[DeadLetterEntry | int]) -> list[int]:
    return [entry if isinstance(entry, int) else entry.number for entry in dead_letters]


def _ignored(_count: int) -> None:
    return
