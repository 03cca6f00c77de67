"""Records the results of a service, from its topics or from a command. What was there before the test is left out."""

import asyncio
import json
import re
from collections import Counter
from collections.abc import Sequence

from ottla.chaos.apps.call_recorder import NUMBER_HEADER
from ottla.chaos.apps.commands import IdCommand
from ottla.chaos.apps.ports import AppReader
from ottla.chaos.clients.recorded import ERROR_PAUSE_S
from ottla.chaos.clients.workload import wait_while
from ottla.chaos.errors import ChaosError
from ottla.chaos.history import ERROR_MAX, AppResultSeen
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import RECORDS_MAX, AppResults
from ottla.client.errors import ClientError
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.common.wording import counted

QUERY_EVERY_S = 1.0
WITHOUT_ID_MAX = 40
"""If this many results at the beginning all lack an id, the scenario is wrong."""
FIRST_IDS = range(10**9, 2 * 10**9)
"""A test's first id is one of these, so that all its ids have ten digits and fit a signed 32-bit integer."""
_TEST_ID = re.compile(rb"(?<!\d)\d{10}(?!\d)")
BINARY_ADVICE = (
    "the test cannot decode formats such as Avro or Protobuf, so it needs the id as text in the key (`key = true`) or "
    'in a header (`header = "NAME"`), or a `command` in `results` that prints the ids'
)


def _as_text(data: bytes | None) -> str | None:
    """Return None for binary data. Protobuf is often valid UTF-8, and its first field may look like a line feed."""
    text = (data or b"").decode(errors="surrogateescape")
    return text if (text[:1] + re.sub("[\t\r\n]", "", text)).isprintable() else None


def describe_missing_id(record: ConsumerRecord, place: AppResults | str) -> str:
    """Return a clause about a record that has no id at that place. Of binary data, it shows only the size."""
    keys = ("key", "header", "pointer", "regex") if isinstance(place, AppResults) else ()
    setting = next((name for name in keys if getattr(place, name)), "dead_letters")
    parts = {"key": record.key, "value": record.value}
    if isinstance(place, AppResults) and place.header:
        parts["header"] = dict(record.headers).get(place.header)
    shown, advice = [], ""
    for name, data in parts.items():
        if (text := _as_text(data)) is None:
            text, advice = f"{counted(len(data or b''), 'byte')} of binary data", f"; {BINARY_ADVICE}"
        shown.append(f"{name}: {' '.join(text[:ERROR_MAX].split()) or 'none'}")
    return f"`{setting}` finds no id in a record of {record.topic} ({', '.join(shown)}){advice}"


def id_in(record: ConsumerRecord, place: AppResults) -> str:
    """Return the id of a result, or "" if it has none at that place."""
    if place.key or place.header:
        raw = record.key if place.key else dict(record.headers).get(place.header)
        return (_as_text(raw) or "")[:ERROR_MAX]
    text = (record.value or b"").decode(errors="surrogateescape")
    if place.regex:
        match = re.search(place.regex, text)
        found = (match[min(1, match.re.groups)] or "") if match else ""
        return found[:ERROR_MAX] if found.isprintable() else ""
    # A simulation does not need the extra `ottla[chaos]`.
    from jsonpointer import resolve_pointer

    try:
        value = resolve_pointer(json.loads(text), place.pointer, None)
    except ValueError, RecursionError:
        return ""
    return str(value)[:ERROR_MAX] if isinstance(value, str | int) and str(value).isprintable() else ""


def id_of_dead_letter(record: ConsumerRecord) -> str:
    """Return the id of the test's record that this one copies. Frameworks keep its headers, or at least its value."""
    if header := dict(record.headers).get(NUMBER_HEADER):
        return header.decode(errors="replace")[:ERROR_MAX]
    numbers = _TEST_ID.findall(b"%b %b" % (record.key or b"", record.value or b""))
    return next((number.decode() for number in numbers if number[:1] in b"12"), "")


class TopicResults:
    """Follows the topic of the results and that of the dead letters, of which a scenario may have none."""

    def __init__(
        self, results: AppResults, dead_letters: AppResults | str, reader: AppReader, recorder: HistoryRecorder
    ) -> None:
        self._results, self._dead_letters, self._reader, self._recorder = results, dead_letters, reader, recorder
        self._starts: dict[TopicPartition, int] = {}
        self._counts = Counter[tuple[str, str]]()
        self.failure = ""
        """A clause about the latest poll if that has failed, otherwise empty."""
        self.without_id = ""
        """A clause about the first result that had no id."""
        self.dead_letter_without_id = ""
        """The same for a dead letter. That is normal if the service gives up a record from before the test."""
        self._count_without_id = 0

    async def skip_old(self, partitions: Sequence[TopicPartition]) -> None:
        """Begin at the current ends of the topics' partitions. Raises ClientError."""
        self._starts = await self._reader.high_watermarks(partitions)
        self._reader.assign(self._starts)

    async def follow(self) -> None:
        """Record results until cancelled. Raises ChaosError."""
        while self._starts:
            try:
                records, self.failure = await self._reader.poll_records(), ""
            except ClientError as error:
                self.failure = f"the results were not read: {error}"
                await asyncio.sleep(ERROR_PAUSE_S)
                continue
            for record in records:
                self._add_record(record)
            if len(self._counts) > RECORDS_MAX:
                raise ChaosError(
                    f"there are more than {RECORDS_MAX:,} results: stop the other producers of the service"
                )

    def _add_record(self, record: ConsumerRecord) -> None:
        is_dead_letter = record.topic != self._results.topic
        place = self._dead_letters if is_dead_letter else self._results
        if not (result_id := id_of_dead_letter(record) if isinstance(place, str) else id_in(record, place)):
            self._note_missing_id(record, place)
            return
        self._counts[record.topic, result_id] += 1
        count, now = self._counts[record.topic, result_id], self._recorder.now()
        self._recorder.record(
            AppResultSeen(now, result_id, count, now, record.partition, record.offset, is_dead_letter)
        )

    def _note_missing_id(self, record: ConsumerRecord, place: AppResults | str) -> None:
        if record.topic != self._results.topic:
            self.dead_letter_without_id = self.dead_letter_without_id or describe_missing_id(record, place)
            return
        self.without_id = self.without_id or describe_missing_id(record, place)
        self._count_without_id += 1
        if self._count_without_id >= WITHOUT_ID_MAX and not self._counts:
            raise ChaosError(f"{self.without_id}: correct the scenario")

    async def read_to_end(self, timeout_s: float) -> None:
        """Wait until everything is recorded that was written so far. Raises ChaosError, ClientError.

        An open transaction of a killed instance hides later results until it times out, and they would look lost.
        """
        ends = await self._reader.high_watermarks([*self._starts])

        def unread() -> list[TopicPartition]:
            return [
                topic_partition
                for topic_partition, end in ends.items()
                if max(self._reader.position(topic_partition), self._starts[topic_partition]) < end
            ]

        await wait_while(unread, timeout_s, self._recorder)
        for topic, partition in unread()[:1]:
            reason = self.failure or "a transaction may still be open; raise recovery_seconds above its timeout"
            raise ChaosError(f"{topic}-{partition} was not read to its end within {timeout_s:g} s: {reason}")


class CommandResults:
    """Asks a command for all effects again and again, and records the differences."""

    def __init__(self, results: AppResults, command: IdCommand, recorder: HistoryRecorder) -> None:
        self._text, self.command, self._recorder = results.command, command, recorder
        self._old: Counter[str] | None = None
        """The effects from before the test."""
        self._counts = Counter[str]()
        self._asked_at = 0.0
        self._asking = asyncio.Lock()

    async def follow(self) -> None:
        """Record results until cancelled. Raises ChaosError."""
        while True:
            await asyncio.sleep(QUERY_EVERY_S)
            await self.refresh()

    async def refresh(self) -> bool:
        """Run the command once, and return whether it has succeeded. Its first output is old. Raises ChaosError."""
        async with self._asking:
            start = self._recorder.now()
            if (ids := await self.command.run(self._text)) is None:
                return False
            if self._old is None:
                self._old = Counter(ids)
            counts, now = Counter(ids) - self._old, self._recorder.now()
            for result_id in sorted({result_id for result_id, _ in counts.items() ^ self._counts.items()}):
                self._recorder.record(AppResultSeen(now, result_id, counts[result_id], self._asked_at))
            self._counts, self._asked_at = counts, start
            return True

    async def read_to_end(self, timeout_s: float) -> None:
        """Run the command until it succeeds. Raises ChaosError after `timeout_s`."""
        deadline = self._recorder.now() + timeout_s
        while not await self.refresh():
            if self._recorder.now() > deadline:
                raise ChaosError(self.command.failure)
            await asyncio.sleep(QUERY_EVERY_S)
