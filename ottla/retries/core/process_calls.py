"""Counts the handler calls of a process, so that a record that may have crashed it can run alone.

After a crash, any record that was running may be the cause, in any partition. To find out, the engine blocks new calls
in the whole process, waits until the running ones have ended, and then calls the handler for the suspected record. If
the process crashes again, that record was the cause.
"""

from typing import Protocol

HOLD_MAX_MS = 60_000
"""How long a suspected record waits for the running calls to end. Then it runs anyway: a call that has been running for
this long is unlikely to crash the process at that very moment.
"""


class Wakeable(Protocol):
    """Is set when more calls may begin, for example an `asyncio.Event`."""

    def set(self) -> None:
        """Wake whoever waits."""
        ...


class ProcessCalls:
    """Knows how many handlers run in a process, over all its partitions."""

    def __init__(self) -> None:
        self.partitions: list[PartitionCalls] = []
        self.alone: PartitionCalls | None = None
        """The partition that has blocked all other calls, because one of its records must run alone."""

    def join(self, changed: Wakeable | None = None) -> PartitionCalls:
        """Add a partition. `changed` is set when it may begin more calls."""
        joined = PartitionCalls(self, changed)
        self.partitions.append(joined)
        return joined

    def wake(self) -> None:
        """Have all partitions check whether they may begin calls."""
        for partition in self.partitions:
            if partition.changed is not None:
                partition.changed.set()


class PartitionCalls:
    """The calls of one partition."""

    def __init__(self, process: ProcessCalls | None = None, changed: Wakeable | None = None) -> None:
        self._process = process or ProcessCalls()
        self.changed = changed
        self.running = 0
        self._blocked_since_ms = 0  # Valid while this partition is `ProcessCalls.alone`.
        self._has_left = False  # After `leave`, it stays in the process only while it has running calls.

    @property
    def may_begin(self) -> bool:
        """Whether no other partition has blocked the calls."""
        return self._process.alone in (None, self)

    @property
    def hold_ends_ms(self) -> int:
        """When the suspected record runs even if other calls have not ended."""
        return self._blocked_since_ms + HOLD_MAX_MS

    def block_other_calls(self, now_ms: int) -> bool:
        """Let no other call begin in the process. Returns whether the suspected record may run yet."""
        process = self._process
        if process.alone is None:
            process.alone, self._blocked_since_ms = self, now_ms
        if process.alone is not self:
            return False
        return now_ms >= self.hold_ends_ms or not any(partition.running for partition in process.partitions)

    def has_slot(self, slots: int) -> bool:
        """Return whether fewer than `slots` records run, and no record of the process has to be tried alone."""
        return self.running < slots and self._process.alone is None

    def add_running(self, records: int = 1) -> None:
        """Count the records of a call."""
        self.running += records

    def end_call(self, records: int = 1) -> None:
        """Stop counting the records of a call."""
        self.running -= records
        if self._process.alone is not None:
            self._process.wake()
        if self._has_left:
            self.leave()

    def allow_other_calls(self) -> None:
        """Undo `block_other_calls`."""
        if self._process.alone is self:
            self._process.alone = None
            self._process.wake()

    def leave(self) -> None:
        """Remove the partition from the process, now or when its last call has ended."""
        self._has_left = True
        self.allow_other_calls()
        if not self.running and self in self._process.partitions:
            self._process.partitions.remove(self)
