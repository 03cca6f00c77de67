"""A handler that fails and crashes, with its partitions, their retry logs and simulated time."""

from collections import Counter
from collections.abc import Callable, Sequence

from ottla.retries.core.actions import CollectDeadLetters, ResolveRetry, SendToDeadLetters, StoreAttempt, StoreForRetry
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.handler_health import HandlerHealth
from ottla.retries.core.key_scheduler import NEVER_MS, HandlerLimits
from ottla.retries.core.policy import Failure, Retry
from ottla.retries.core.process_calls import ProcessCalls
from ottla.retries.core.retry_log_records import FROM_SOURCE, RetryLogRecord, RetryRecordType, attempt_mark
from ottla.retries.core.retry_log_state import RetryLogState

Handler = Callable[[bytes, int], Failure | None]
"""Takes a record's key and the time. Returns the failure, or None on success. May raise CrashError."""


class CrashError(Exception):
    """Simulates a handler that crashes its process."""


class Partition:
    """One partition in the memory of the current process."""

    def __init__(self, process: Process, keys: Sequence[bytes], log: list[tuple[bytes | None, RetryLogRecord]]) -> None:
        self.log = log
        self.keys = keys
        self.dead_letters = process.dead_letters
        log.append((None, RetryLogRecord(RetryRecordType.CLAIM, offset=0)))
        self.claim = len(log) - 1
        retry_state = RetryLogState()
        for at, (key, mark) in enumerate(log):
            retry_state.read(at, key, mark)
        self.suspects = list(retry_state.tried)
        """Offsets of records that may have crashed the previous process."""
        self.engine = RetryEngine(
            *(process.retry, retry_state, 0, "", HandlerLimits(process.concurrency)),
            *(process.health, process.calls.join()),
        )
        self.engine.on_fetch([(offset, key, 0) for offset, key in enumerate(keys)])

    def write(self) -> None:
        """Carry out what the engine asks for."""
        while acts := self.engine.take_actions():
            for act in acts:
                assert not isinstance(act, CollectDeadLetters)
                key = self.keys[act.offset]
                match act:
                    case StoreForRetry(offset, tries):
                        self._append(key, attempt_mark(RetryRecordType.IN_RETRY_LOG, offset, FROM_SOURCE, tries))
                    case StoreAttempt(offset, dead_letter, tries):
                        self._append(key, attempt_mark(RetryRecordType.ATTEMPT, offset, dead_letter, tries))
                    case ResolveRetry(offset, dead_letter, how):
                        mark = RetryLogRecord(RetryRecordType.RESOLVED, -1, offset, dead_letter, how=how)
                        self._append(key, mark)
                    case SendToDeadLetters():
                        self.dead_letters.append(key)
                self.engine.on_write(act, len(self.log) - 1)

    def _append(self, key: bytes | None, mark: RetryLogRecord) -> None:
        self.log.append((key, mark._replace(claim=self.claim)))


class Process:
    """Handles all partitions of a topic, and is replaced when it crashes."""

    def __init__(self, retry: Retry, partitions: list[list[bytes]], handler: Handler, concurrency: int = 16) -> None:
        """partitions: the record keys of each partition."""
        self.retry = retry
        self.concurrency = concurrency
        self.now_ms = 0
        self.crashes = 0
        self.done: set[tuple[int, int]] = set()
        """Partition and offset of each record whose handler has returned."""
        self.calls: ProcessCalls
        self.health: HandlerHealth
        self.tries: Counter[bytes] = Counter()
        self.dead_letters: list[bytes] = []
        """The keys of the dead letters."""
        self._handler = handler
        self._keys = partitions
        self._logs: list[list[tuple[bytes | None, RetryLogRecord]]] = [[] for _ in partitions]
        self.restart()

    def restart(self) -> None:
        """Keep only the retry logs. No offset is committed, so other records are handled again."""
        self.calls, self.health = ProcessCalls(), HandlerHealth(self.retry)
        self.partitions = [Partition(self, keys, log) for keys, log in zip(self._keys, self._logs, strict=True)]

    def run(self, until_ms: int) -> None:
        """Call the handler for everything that is due until then."""
        while self.now_ms < until_ms:
            try:
                while self._round():
                    pass
            except CrashError:
                self.crashes += 1
                self.restart()
                self.now_ms += 1000
                continue
            due_ms = min(each.engine.next_due_ms for each in self.partitions)
            self.now_ms = until_ms if due_ms >= NEVER_MS else min(max(due_ms, self.now_ms + 1), until_ms)

    def _round(self) -> int:
        """Begin all calls that may run at once, then end them. Returns their number."""
        found = []
        for number, partition in enumerate(self.partitions):
            partition.write()
            while run := partition.engine.begin_call(self.now_ms):
                found.append((number, partition, run.offset))
            partition.write()
            while run := partition.engine.begin_call(self.now_ms):
                found.append((number, partition, run.offset))
        for number, partition, offset in found:
            key = partition.keys[offset]
            self.tries[key] += 1
            failure = self._handler(key, self.now_ms)
            if failure is None:
                self.done.add((number, offset))
                partition.engine.on_success(offset)
            else:
                partition.engine.on_failure(offset, failure, self.now_ms)
            partition.write()
        return len(found)

    def arrive(self, partition: int, key: bytes) -> None:
        """Append a record to a partition."""
        self._keys[partition].append(key)
        self.partitions[partition].engine.on_fetch([(len(self._keys[partition]) - 1, key, 0)])
