"""Redrives or discards dead letters: each once, even if the process is killed and the operation repeated."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence

from ottla.client.errors import DENIALS, BrokerError, NoBrokerError
from ottla.client.records import TopicPartition
from ottla.common.wording import counted
from ottla.dead_letters.errors import NotRedrivableError
from ottla.dead_letters.retry_log_view import RetryLogView
from ottla.errors import ErrorCode
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_index import DeadLetterEntry, DeadLetterIndex, DeadLetterStatus
from ottla.retries.core.dead_letter_records import DeadLetterVerdict, read
from ottla.retries.core.open_numbers import longer_piece
from ottla.retries.core.redrive import Redrive, RedrivenRecord
from ottla.retries.dead_letter_topic import ABOUT_MAX, DeadLetterTopic, read_older
from ottla.retries.ports import Logs, RecordGoneError

Progress = Callable[[int], None]
"""Called with the number of dead letters that were just processed."""


class Redriver:
    """Reads a group's dead letters, and writes to the retry logs which ones are redriven or discarded."""

    def __init__(self, logs: Logs, group: str) -> None:
        self._logs = logs
        self._group = group
        self._topic = DeadLetterTopic(logs, group)
        self._views: dict[TopicPartition, RetryLogView] = {}
        self._looked_to = 0
        self.index = DeadLetterIndex()
        """The dead letters as of the last read."""

    async def read_on(self, first: int | None = None) -> DeadLetterIndex:
        """Read the new records of the dead-letter topic, and return an index that has all open dead letters.

        first: It also has the redriven and discarded ones from this number on.
        """
        while True:
            try:
                await self._read_on(first)
            except RecordGoneError:
                # A retention or a trim has deleted what was to be read.
                self.index = DeadLetterIndex()
            else:
                return self.index

    async def _read_on(self, first: int | None) -> None:
        topic = self._topic.topic
        if self.index.read_to and self.index.open.is_whole and (first is None or first >= self.index.open.first):
            await self._read_to_end()
        else:
            start, end = await self._logs.start(topic, 0), await self._logs.end(topic, 0)
            piece = longer_piece(start, end, end)
            piece = piece if first is None else max(start, min(first, piece))
            while True:
                self.index = DeadLetterIndex(start, piece)
                await self._read_to_end()
                if self.index.open.is_whole:
                    break
                piece = longer_piece(start, end, piece)
        await read_older(self._logs, topic, self.index, self.index.missing())

    async def _read_to_end(self) -> None:
        while records := await self._logs.read(self._topic.topic, 0, self.index.read_to):
            for record in records:
                self.index.read(record.offset, read(*record))

    async def redrive(self, numbers: Iterable[int], progress: Progress) -> int:
        """Redrive dead letters. Those of one key are handled in their order, and the key waits for them. Returns how
        many were redriven. Raises NotRedrivableError.
        """
        return await self._decide(numbers, DeadLetterVerdict.REDRIVEN, progress)

    async def discard(self, numbers: Iterable[int], progress: Progress) -> int:
        """Discard dead letters. Records that wait for them are then processed. Returns how many were discarded."""
        return await self._decide(numbers, DeadLetterVerdict.DISCARDED, progress)

    async def _decide(self, numbers: Iterable[int], verdict: DeadLetterVerdict, progress: Progress) -> int:
        numbers = sorted(set(numbers))
        if not self.index.open.is_whole or max(numbers, default=0) >= self.index.read_to:
            await self.read_on()
        # If the later records of a key also went to the dead letters, those after this offset are redriven without
        # being named.
        self._looked_to = self.index.read_to
        by_partition: defaultdict[TopicPartition, list[int]] = defaultdict(list)
        for number in numbers:
            entry = self.index.entry(number)
            if entry is not None:
                by_partition[TopicPartition(*entry.source[:2])].append(number)
        if verdict is DeadLetterVerdict.REDRIVEN:
            await self._require_sources(by_partition)
        done = 0
        for topic_partition, remaining in by_partition.items():
            while remaining:
                decided, left = await self._write(topic_partition, remaining, verdict)
                remaining = left
                done += decided
                progress(decided)
        return done

    async def _require_sources(self, by_partition: Mapping[TopicPartition, Sequence[int]]) -> None:
        """Refuse to redrive into the retry log of a deleted partition: the log remains, but no worker reads it."""
        for (topic, partition), numbers in by_partition.items():
            entries = filter(None, map(self.index.entry, numbers))
            waiting = [entry for entry in entries if entry.status is DeadLetterStatus.WAITING]
            if waiting and (absence := await self._absence(topic, partition, waiting)):
                raise NotRedrivableError(
                    f"nothing was redriven, because no worker would get {counted(len(waiting), 'dead letter')} of "
                    f"{topic}-{partition} ({absence}): create it again and start a worker of group {self._group}, or "
                    "discard these dead letters, or select those of another topic"
                )

    async def _absence(self, topic: str, partition: int, entries: Sequence[DeadLetterEntry]) -> str:
        """Return why the partition of some dead letters is gone, or "" if it exists. Raises NotRedrivableError if the
        caller may not know: a redrive closes the dead letters, so a wrong guess would lose them.
        """
        try:
            topic_id = await self._logs.topic_id(topic)
        except BrokerError as error:
            if error.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                return "the topic was deleted"
            if error.code not in DENIALS:
                raise
            raise NotRedrivableError(
                f"nothing was redriven, because a redrive needs DESCRIBE on the topic {topic}, to see that it still "
                "exists: ask for that right, or select the dead letters of another topic"
            ) from error
        if partition and any(entry.origin.topic_id not in ("", topic_id) for entry in entries):
            # A topic that was created again may have fewer partitions.
            try:
                await self._logs.start(topic, partition)
            except NoBrokerError as error:
                return str(error)
        return ""

    async def _write(
        self, topic_partition: TopicPartition, numbers: Sequence[int], verdict: DeadLetterVerdict
    ) -> tuple[int, list[int]]:
        """Write the decisions of one partition. Returns how many were written, and which dead letters must be tried
        again.
        """
        view = self._views.get(topic_partition)
        if view is None:
            topic = topic_names.retry_log(self._group, topic_partition.topic)
            view = self._views[topic_partition] = RetryLogView(self._logs, topic, topic_partition.partition)
        # The order matters: we must know every decision that was made before the claim that we write under.
        try:
            await view.read_on()
        except BrokerError as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            raise NotRedrivableError(
                f"dead letter {numbers[0]} cannot be redriven, because no app of group {self._group} has read "
                f"{topic_partition.topic}-{topic_partition.partition}: start one with a handler for "
                f"{topic_partition.topic}, and repeat the command"
            ) from error
        await self.read_on()
        by_key: defaultdict[bytes | int, list[DeadLetterEntry]] = defaultdict(list)
        for number in numbers:
            entry = self.index.entry(number)
            if entry is not None and entry.status is DeadLetterStatus.WAITING:
                by_key[number if entry.key is None else entry.key].append(entry)
        groups = list(by_key.values())
        redrives = [(group[0].key, self._redrive(group, verdict)) for group in groups]
        count = await view.write(redrives) if redrives else 0
        written = [entry.number for group in groups[:count] for entry in group]
        if written:
            await self._record(verdict, written)
        return len(written), [entry.number for group in groups[count:] for entry in group]

    async def _record(self, verdict: DeadLetterVerdict, numbers: Sequence[int]) -> None:
        """Write a decision. Its last record has a checkpoint if one is due, which must know all earlier records."""
        earlier, last = numbers[:-ABOUT_MAX], numbers[-ABOUT_MAX:]
        if earlier:
            await self._topic.decide(verdict, earlier)
            await self.read_on()
        await self._topic.decide(verdict, last, self.index.open.checkpoint(last))

    def _redrive(self, entries: Sequence[DeadLetterEntry], verdict: DeadLetterVerdict) -> Redrive:
        if verdict is DeadLetterVerdict.DISCARDED:
            dropped = [(entry.source.offset, entry.number) for entry in entries]
            return Redrive(dropped=dropped, read_to=self._looked_to)
        back = [RedrivenRecord(entry.source.offset, entry.number, entry.at) for entry in entries]
        return Redrive(back=back, read_to=self._looked_to)
