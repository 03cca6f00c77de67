"""The records of a group that wait for a retry, as seen by a process that does not handle them."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import NamedTuple

from ottla.app.sdk_logs import SdkLogs
from ottla.client.admin import Admin
from ottla.client.records import TopicPartition
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.dead_letters.errors import RetryNotFoundError
from ottla.dead_letters.retry_log_view import RetryLogView
from ottla.records.record import Record
from ottla.retries import topic_names
from ottla.retries.core.attempts import ALONE, OUTAGE, RUNNING, STORE_OUTAGE, Attempts
from ottla.retries.core.key_scheduler import NEVER_MS
from ottla.retries.core.redrive import Redrive
from ottla.retries.core.retry_log_records import original, read
from ottla.retries.core.retry_log_state import RecordLocation, RetryLogState
from ottla.retries.ports import Logs, RecordGoneError

POLL_S = 0.2


class PendingRetry(NamedTuple):
    """A record that waits for a retry."""

    topic_partition: TopicPartition
    offset: int
    """The record's offset in its topic."""
    key: bytes | None
    tries: Attempts
    place: RecordLocation
    behind: int = 0
    """How many later records of its key wait for it."""

    @property
    def state(self) -> str:
        """One of running, blocked (until its dead letter is redriven or discarded), outage and waiting."""
        if self.tries.how in (RUNNING, ALONE) or self.tries.lease:
            return RUNNING
        if self.tries.due_ms >= NEVER_MS:
            return "blocked"
        return OUTAGE if self.tries.how in (OUTAGE, STORE_OUTAGE) else "waiting"

    @property
    def is_first_attempt(self) -> bool:
        """Whether the record is ready for its first call, or in it. It is in the retry log only because of its key."""
        tries = self.tries
        is_running = tries.how in (RUNNING, ALONE) or bool(tries.lease)
        has_failed = tries.calls > is_running or (tries.due_ms > 0 and not is_running)
        return not has_failed and not self.place.among_dead_letters

    @property
    def due_ms(self) -> int | None:
        """The time of the next attempt; None if it is due at once or is blocked."""
        return self.tries.due_ms if 0 < self.tries.due_ms < NEVER_MS else None


def first_of_each_key(topic_partition: TopicPartition, retry_state: RetryLogState) -> list[PendingRetry]:
    """Return the first waiting record of each key in the retry log of a partition, unless it has never failed."""
    firsts: dict[bytes | int, PendingRetry] = {}
    for waiting in retry_state.waiting():
        name = waiting.offset if waiting.key is None else waiting.key
        first = firsts.get(name)
        if first is None:
            firsts[name] = PendingRetry(topic_partition, waiting.offset, waiting.key, waiting.tries, waiting.place)
        else:
            firsts[name] = first._replace(behind=first.behind + 1)
    return [first for first in firsts.values() if not first.is_first_attempt]


class PendingRetries:
    """Finds records that wait for a retry, and has the app retry them now or give them up."""

    def __init__(self, logs: Logs, group: str, topics: Mapping[str, int]) -> None:
        """`topics` has the number of partitions of each topic of the cluster."""
        self._logs = logs
        self._group = group
        self._partitions = [
            TopicPartition(topic, partition)
            for topic, log in sorted(topic_names.retry_logs_of(group, topics).items())
            for partition in range(topics[log])
        ]

    async def find(self) -> list[PendingRetry]:
        """Return the first waiting record of each key. Raises RetryNotFoundError for a group without a retry log."""
        if not self._partitions:
            raise RetryNotFoundError(
                f"group {self._group} has no retry log: no ottla.App and no call of Consume or Pull has used it. "
                "Check its name with `ottla groups list`"
            )
        return [retry for topic_partition in self._partitions for retry in await self._of_partition(topic_partition)]

    async def _of_partition(self, topic_partition: TopicPartition) -> list[PendingRetry]:
        while True:
            try:
                retry_state = await self._state(topic_partition)
                break
            except RecordGoneError:
                # The log was cleaned in the meantime: read it from its new start.
                continue
        return first_of_each_key(topic_partition, retry_state)

    async def _state(self, topic_partition: TopicPartition) -> RetryLogState:
        retry_state, log = RetryLogState(), self._log(topic_partition)
        at = await self._logs.start(log, topic_partition.partition)
        while records := await self._logs.read(log, topic_partition.partition, at):
            for record in records:
                mark = read(record.headers)
                if mark is not None:
                    retry_state.read(record.offset, record.key, mark, record.value)
            at = records[-1].offset + 1
        return retry_state

    def _log(self, topic_partition: TopicPartition) -> str:
        return topic_names.retry_log(self._group, topic_partition.topic)

    async def record(self, retry: PendingRetry) -> Record:
        """Return the record itself. Raises RecordGoneError if it no longer waits."""
        at, among_dead_letters = retry.place
        topic = topic_names.dead_letters(self._group) if among_dead_letters else self._log(retry.topic_partition)
        records = await self._logs.read(topic, 0 if among_dead_letters else retry.topic_partition.partition, at)
        if not records or records[0].offset != at:
            raise RecordGoneError(f"record {retry.offset} of {retry.topic_partition.topic} no longer waits for a retry")
        return original(records[0])

    async def retry_now(self, retries: Iterable[PendingRetry]) -> None:
        """Have records retried at once, also during an outage."""
        await self._write_requests(retries, lambda offset: Redrive(retry_now=[offset]))

    async def give_up(self, retries: Iterable[PendingRetry]) -> None:
        """Make records dead letters. One that is being handled at the moment becomes one only if it fails."""
        await self._write_requests(retries, lambda offset: Redrive(given_up=[offset]))

    async def still_waiting(self, retries: Sequence[PendingRetry], max_wait_s: float) -> list[PendingRetry]:
        """Wait until the app has acted on `give_up`. Returns the records that still wait after `max_wait_s`."""
        loop, remaining = asyncio.get_running_loop(), list(retries)
        deadline_s = loop.time() + max_wait_s
        while remaining and loop.time() < deadline_s:
            await asyncio.sleep(POLL_S)
            partitions = dict.fromkeys(retry.topic_partition for retry in remaining)
            waiting = [retry for topic_partition in partitions for retry in await self._of_partition(topic_partition)]
            positions = {(retry.topic_partition, retry.offset) for retry in waiting if retry.state != "blocked"}
            remaining = [retry for retry in remaining if (retry.topic_partition, retry.offset) in positions]
        return remaining

    async def _write_requests(self, retries: Iterable[PendingRetry], request: Callable[[int], Redrive]) -> None:
        by_partition: defaultdict[TopicPartition, list[PendingRetry]] = defaultdict(list)
        for retry in retries:
            by_partition[retry.topic_partition].append(retry)
        for topic_partition, pending in by_partition.items():
            view = RetryLogView(self._logs, self._log(topic_partition), topic_partition.partition)
            await view.read_on()
            redrives = [(retry.key, request(retry.offset)) for retry in pending]
            while redrives:
                # Those that were written after a new owner's claim do not count.
                redrives = redrives[await view.write(redrives) :]


@asynccontextmanager
async def pending_retries(
    group: str, bootstrap: BootstrapOrConfig, *, will_write: bool = False
) -> AsyncIterator[PendingRetries]:
    """Connect to a cluster, and return the group's waiting records. Raises NoBrokerError."""
    async with Admin(bootstrap) as admin:
        logs = SdkLogs(bootstrap, admin)
        try:
            await logs.connect(will_write=will_write)
            yield PendingRetries(logs, group, {topic.name: len(topic.partitions) for topic in await admin.topics()})
        finally:
            await logs.close()
