"""The retry log of one partition.

The owner reads its own log while it writes. The reader, or *tail*, finds the redrives of users and the claims of other
members. Our record is known to count once the tail has *seen* it: passed it without meeting another's claim.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Sequence

import msgspec

from ottla.records.record import Record
from ottla.retries import topic_names
from ottla.retries.core.redrive import Redrive
from ottla.retries.core.redrive import read as read_redrive
from ottla.retries.core.retry_log_records import RetryLogRecord, RetryRecordType, copied_record, copy_headers, read
from ottla.retries.core.retry_log_state import RetryLogState
from ottla.retries.dead_letter_topic import SourcePartition
from ottla.retries.ports import FencedError, Logs, NewRecord
from ottla.retries.record_lookup import CacheBudget, RecordLookup


class RetryLog:
    """Belongs to the owner of the source's partition from `claim` on, until another member claims it."""

    def __init__(self, logs: Logs, source: SourcePartition, cache_budget: CacheBudget | None = None) -> None:
        topic, partition = topic_names.retry_log(source.group, source.topic), source.partition
        self._group = source.group
        self._logs = logs
        self._topic = topic
        self._partition = partition
        self._copies = RecordLookup(logs, topic, partition, cache_budget, copied_record)
        self._tail = logs.follow(topic, partition)
        self._fetched: deque[Record] = deque()  # Read from the tail, and not looked at yet.
        self._seen_to = -1  # The last offset that `next_redrive` has passed. It only grows.
        self._progress = asyncio.Event()  # Set whenever `_seen_to` grows.
        self._claimed_at = -1  # The offset of our newest claim. Each of our records names it.
        self._tail_claim = -1
        """The newest claim that the tail has passed. A redrive counts only under it."""
        self._member = self._source = self._log_id = ""
        self.length = 0
        """The number of records in the log, or somewhat more."""

    def __repr__(self) -> str:
        return f"{self._topic}-{self._partition}"

    async def claim(self, committed: int, member: str, source: str, log_id: str) -> RetryLogState:
        """Take the partition over, and read what earlier owners have written. Raises FencedError.

        Args:
            committed: The group's offset.
            member: A unique name.
            source: The topic's id.
            log_id: The retry log's id. All appends name it: in a recreated log, the claim's offset means nothing.
        """
        self._member, self._source, self._log_id = member, source, log_id
        await self._new_claim(committed)
        retry_state = RetryLogState()
        await self._read_into(retry_state, self._claimed_at)
        if (retry_state.claim, retry_state.owner) != (self._claimed_at, member):
            raise FencedError(f"{self!r} was cleaned or recreated while it was read")
        self._tail_claim = self._claimed_at
        return retry_state

    async def reset(self, retry_state: RetryLogState, replayed: Sequence[int]) -> None:
        """Write that the group was reset, and update the state from `claim`. Raises FencedError.

        `replayed` has the offsets of the waiting records that the group will read again.
        """
        at = await self.append(RetryLogRecord(RetryRecordType.RESET), value=msgspec.json.encode(replayed))
        await self._read_into(retry_state, at)
        if retry_state.claim != self._claimed_at:
            raise FencedError(f"{self!r} was claimed by another member")

    async def _read_into(self, retry_state: RetryLogState, last: int) -> None:
        at = -1
        while at < last:
            if not self._fetched:
                self._fetched.extend(await self._tail.read())
            record = self._fetched.popleft()
            at, mark = record.offset, read(record.headers)
            if mark is not None:
                retry_state.read(at, record.key, mark, record.value)
            self.length += 1

    async def renew_claim(self, committed: int) -> None:
        """Write a new claim, so that the log is valid without the records before it. Returns when the task that waits
        for `next_redrive` has seen everything written before.
        """
        await self.append(RetryLogRecord(RetryRecordType.LEFT))
        await self._new_claim(committed)
        await self.until_seen(self._claimed_at)

    async def _new_claim(self, committed: int) -> None:
        mark = RetryLogRecord(
            RetryRecordType.CLAIM, offset=committed, how=self._member, source=self._source, group=self._group
        )
        stored = await self._send(NewRecord(None, None, mark.headers()))
        self._claimed_at = await stored

    async def _send(self, record: NewRecord) -> Awaitable[int]:
        return await self._logs.send(self._topic, self._partition, record._replace(topic_id=self._log_id))

    async def append(
        self,
        mark: RetryLogRecord,
        record: Record | None = None,
        *,
        key: bytes | None = None,
        value: bytes | None = None,
    ) -> int:
        """Append as `begin_append` does, and return the offset once all in-sync replicas have the record."""
        stored = await self.begin_append(mark, record, key=key, value=value)
        return await stored

    async def begin_append(
        self,
        mark: RetryLogRecord,
        record: Record | None = None,
        *,
        key: bytes | None = None,
        value: bytes | None = None,
    ) -> Awaitable[int]:
        """Begin to append under our claim. The key, value and headers of `record` are copied."""
        self.length += 1
        headers = mark._replace(claim=self._claimed_at, how=mark.how or self._member).headers()
        new = NewRecord(key, value, headers)
        if record is not None:
            new = NewRecord(record.key, record.value, [*headers, *copy_headers(record)])
        return await self._send(new)

    async def record(self, at: int) -> Record:
        """Return a record that waits here, as it was in the source except for its offset. Raises RecordGoneError."""
        return await self._copies.record(at)

    async def next_redrive(self) -> tuple[bytes | None, Redrive, int]:
        """Wait for a user's next redrive, and return it between its key and its offset. Raises FencedError."""
        while True:
            while self._fetched:
                record = self._fetched.popleft()
                mark = read(record.headers)
                if mark is not None:
                    writer = mark.how  # Only in a claim and a redrive; see `RetryLogRecord`.
                    if mark.kind is RetryRecordType.CLAIM:
                        if writer != self._member:
                            raise FencedError(f"{self!r} was claimed by {writer}")
                        self._tail_claim = record.offset
                    is_users_redrive = mark.kind is RetryRecordType.REDRIVE and writer != self._member
                    if is_users_redrive and mark.claim == self._tail_claim:
                        # The record counts as seen when the next one is asked for.
                        return record.key, read_redrive(record.value), record.offset
                self._seen_to = record.offset
                self._progress.set()
            self._fetched.extend(await self._tail.read())

    async def until_seen(self, offset: int) -> None:
        """Wait until the task that waits for `next_redrive` has seen a record: it was then written before any other
        member's claim.
        """
        while self._seen_to < offset:
            self._progress.clear()
            await self._progress.wait()

    async def clean(self) -> None:
        """Delete the records before our latest claim."""
        await self._logs.delete_before(self._topic, self._partition, self._claimed_at)

    def close(self) -> None:
        """Stop reading the log, and empty the cache."""
        self._copies.clear()
        self._tail.close()
