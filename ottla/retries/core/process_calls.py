"""The handler calls of a process, so that a record that may have crashed it can be tried alone."""

from typing import Protocol

HOLD_MAX_MS = 60_000
"""How long no other call begins while a record waits to be alone. Calls that have run longer are not the cause either
if the process crashes right after this record's call.
"""


class Wakeable(Protocol):
    """Notices that more calls may begin, for example an `asyncio.Event`."""

    def set(self) -> None:
        """Check again."""
        ...


class ProcessCalls:
    """Knows how many handlers run in a process, over all its partitions."""

    def __init__(self) -> None:
        self.partitions: list[PartitionCalls] = []
        self.alone: PartitionCalls | None = None
        """The partition that tries a record alone, or waits until it can."""

    def join(self, changed: Wakeable | None = None) -> "PartitionCalls":
        """Add a partition.

        Args:
            changed: Set when it may begin more calls.
        """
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
        self._since_ms = 0
        self._has_left = False

    @property
    def may_begin(self) -> bool:
        """Whether no other partition tries a record alone."""
        return self._process.alone in (None, self)

    @property
    def hold_ends_ms(self) -> int:
        """When a record that waits to be alone is tried in any case."""
        return self._since_ms + HOLD_MAX_MS

    def be_alone(self, now_ms: int) -> bool:
        """Keep other calls from beginning. Returns whether this partition may now try a record alone."""
        process = self._process
        if process.alone is None:
            process.alone, self._since_ms = self, now_ms
        if process.alone is not self:
            return False
        return now_ms >= self.hold_ends_ms or not any(partition.running for partition in process.partitions)

    def has_slot(self, slots: int) -> bool:
        """Return whether fewer than `slots` records run, and no record of the process has to be tried alone."""
        return self.running < slots and self._process.alone is None

    def add_running(self, records: int = 1) -> None:
        """Count the records of a call."""
        self.running += records

    def end(self, records: int = 1) -> None:
        """Stop counting the records of a call."""
        self.running -= records
        if self._process.alone is not None:
            self._process.wake()
        if self._has_left:
            self.leave()

    def share(self) -> None:
        """Let other calls begin again: no record has to be tried alone."""
        if self._process.alone is self:
            self._process.alone = None
            self._process.wake()

    def leave(self) -> None:
        """Remove the partition when its last call has ended."""
        self._has_left = True
        self.share()
        if not self.running and self in self._process.partitions:
            self._process.partitions.remove(self)
