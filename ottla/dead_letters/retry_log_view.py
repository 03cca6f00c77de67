"""A retry log, as seen by a process that does not own it."""

from collections.abc import Sequence

from ottla.retries.core.redrive import Redrive
from ottla.retries.core.retry_log_records import RetryLogRecord, RetryRecordType, read
from ottla.retries.ports import Logs, NewRecord, RecordGoneError

NEVER = 1 << 63


class RetryLogView:
    """Finds the latest claim, and writes under it."""

    def __init__(self, logs: Logs, topic: str, partition: int) -> None:
        self._logs = logs
        self._topic = topic
        self._partition = partition
        self._next = -1
        self._log_id = ""
        # The first claim that another process has written since the last `write`.
        self._claimed_at = NEVER
        self.claim = -1
        """The offset of the latest claim that was read."""

    async def read_on(self) -> None:
        """Read up to the end of the log."""
        log_id = await self._logs.topic_id(self._topic)
        if log_id != self._log_id:
            # Nothing that was read from a deleted log, or written to it, counts.
            self._log_id = log_id
            self._next = self._claimed_at = self.claim = -1
        while True:
            try:
                if self._next < 0:
                    self._next = await self._logs.start(self._topic, self._partition)
                records = await self._logs.read(self._topic, self._partition, self._next)
            except RecordGoneError:
                # The log was cleaned in the meantime, so it no longer shows which of our records count. Assume that
                # none do: the caller writes them again, except those whose decisions are in the dead-letter topic by
                # now.
                self._next = self._claimed_at = -1
                continue
            if not records:
                return
            for record in records:
                mark = read(record.headers)
                if mark is not None and mark.kind is RetryRecordType.CLAIM:
                    self.claim = record.offset
                    self._claimed_at = min(self._claimed_at, record.offset)
            self._next = records[-1].offset + 1

    async def write(self, redrives: Sequence[tuple[bytes | None, Redrive]]) -> int:
        """Append a redrive record for each key. Returns how many of them count: the first ones.

        Those after another process's claim do not count and must be written again.
        """
        headers = RetryLogRecord(RetryRecordType.REDRIVE, self.claim).headers()
        self._claimed_at = NEVER
        sent = [
            await self._logs.send(
                self._topic, self._partition, NewRecord(key, redrive.value(), headers, topic_id=self._log_id)
            )
            for key, redrive in redrives
        ]
        offsets = [await offset for offset in sent]
        await self.read_on()
        return sum(at < self._claimed_at for at in offsets)
