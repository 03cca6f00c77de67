"""Finds out which dead letters are open, without reading the history of those that are not.

A dead-letter topic only grows, because deciding about a dead letter deletes nothing. But a decision always follows its
dead letter. So whoever reads any end piece of the topic knows the status of all dead letters in that piece, and a lower
bound of the open ones. For the older ones, a decision sometimes carries a *checkpoint*: the numbers that are open after
it. A reader begins with a short piece, and takes a longer one until it meets a checkpoint or the start of the log.

The writer of a checkpoint cannot lock the topic, so it names the offset up to which it has read. A checkpoint counts
only if no other decision lies between that offset and itself. A reader that ignores checkpoints loses only time.
"""

import re
from array import array
from bisect import bisect_right
from collections.abc import Collection, Iterable, Iterator

from ottla.retries.core.dead_letter_records import DeadLetterDecision, DeadLetterRecord, DeadLetterVerdict

FIRST_PIECE = 1000
GROWTH = 8
"""The offsets of a reader's first piece, and the factor by which each further one is longer."""
CHECKPOINT_EVERY = 250
"""This many dead letters are closed between two checkpoints, so that the first piece usually has one."""
CHECKPOINT_ITEMS_MAX = 10_000
"""The ranges and edits that surely fit into a record. With more, there is no checkpoint."""

_ITEM = re.compile(r"(\d{1,18})([-@])(\d{1,18})")


class NumberRanges:
    """A set of numbers that is small if most of them are consecutive."""

    def __init__(self, ranges: Iterable[range] = ()) -> None:
        self._edges = array("q")  # Sorted: the start of a range, its end, the start of the next, and so on.
        self.count = 0
        for numbers in ranges:
            self.set(numbers, is_member=True)

    def __contains__(self, number: int) -> bool:
        return bisect_right(self._edges, number) % 2 == 1

    def __iter__(self) -> Iterator[range]:
        edges = self._edges
        return (range(edges[at], edges[at + 1]) for at in range(0, len(edges), 2))

    def __len__(self) -> int:
        """Return the number of ranges."""
        return len(self._edges) // 2

    def start_of(self, index: int) -> int:
        """Return the first number of a range."""
        return self._edges[2 * index]

    def set(self, numbers: range, *, is_member: bool) -> None:
        """Add or remove consecutive numbers."""
        if not numbers:
            return
        edges, start, stop = self._edges, numbers.start, numbers.stop
        low, high = bisect_right(edges, start - 1), bisect_right(edges, stop)
        inside = [start] * (low % 2) + edges[low:high].tolist() + [stop] * (high % 2)
        self.count += len(numbers) * is_member - (sum(inside[1::2]) - sum(inside[::2]))
        edges[low:high] = array("q", [start] * (low % 2 != is_member) + [stop] * (high % 2 != is_member))


def runs(numbers: Iterable[int]) -> Iterator[range]:
    """Yield the numbers as ranges, joining those that follow each other."""
    start = stop = 0
    for number in numbers:
        if number != stop:
            yield range(start, stop)
            start = number
        stop = number + 1
    yield range(start, stop)


def longer_piece(log_start: int, log_end: int, first: int) -> int:
    """Return where to begin if the piece from `first` on was too short. With `log_end`, return the first piece."""
    length = max((log_end - first) * GROWTH, FIRST_PIECE)
    return log_start if 2 * length > log_end - log_start else log_end - length


class OpenNumbers:
    """Reads a dead-letter topic from `first` on, each record once and in order."""

    def __init__(self, log_start: int, first: int) -> None:
        self.first = self.read_to = first
        self.numbers = NumberRanges()
        self.edits: dict[int, int] = {}
        """The offset of the latest edit, by the number of an open dead letter."""
        self.is_whole = first <= log_start
        """Whether `numbers` also has all open dead letters before `first`."""
        self._log_start = log_start
        self._last_decision = -1
        self._closed = 0  # Since the last checkpoint.

    def read(self, offset: int, record: DeadLetterRecord | DeadLetterDecision | None) -> None:
        """Apply the next record."""
        self.read_to = offset + 1
        if isinstance(record, DeadLetterRecord):
            self.numbers.set(range(offset, offset + 1), is_member=True)
        elif record is not None:
            if record.verdict is DeadLetterVerdict.EDITED:
                self._reopen(record)
            else:
                self._close(record.about)
                self._read_checkpoint(record)
            self._last_decision = offset

    def _reopen(self, edit: DeadLetterDecision) -> None:
        for number in edit.about:
            if self._log_start <= number < edit.number:
                self.numbers.set(range(number, number + 1), is_member=True)
                self.edits[number] = edit.number

    def _close(self, about: Collection[int]) -> None:
        self._closed += len(about)
        # Anybody who may write to the topic can name any number.
        for numbers in runs(number for number in about if 0 <= number < self.read_to):
            self.numbers.set(numbers, is_member=False)
        for number in self.edits.keys() & about if self.edits else ():
            del self.edits[number]

    def _read_checkpoint(self, decision: DeadLetterDecision) -> None:
        read_to, *items = decision.checkpoint.split(",", CHECKPOINT_ITEMS_MAX)
        if not re.fullmatch(r"\d{1,18}", read_to):
            return
        if not max(self.first, self._last_decision + 1) <= int(read_to) <= decision.number:
            return
        self._closed = 0
        if self.is_whole:
            return
        matches = [match for item in items if (match := _ITEM.fullmatch(item))]
        if len(matches) < len(items):
            return
        self.is_whole = True
        for match in matches:
            start, end = int(match[1]), int(match[3])
            if match[2] == "-":
                self.numbers.set(range(max(start, self._log_start), min(end, self.first)), is_member=True)
            elif self._log_start <= start < min(self.first, end) and end < decision.number:
                self.edits[start] = end

    def checkpoint(self, closing: Collection[int]) -> str:
        """Return the checkpoint for a decision that closes these numbers, or "" if it is not worth its size."""
        size = len(self.numbers) + len(self.edits)
        if not self.is_whole or self._closed + len(closing) < max(CHECKPOINT_EVERY, size // 8):
            return ""
        numbers = NumberRanges(self.numbers)
        for closed in runs(closing):
            numbers.set(closed, is_member=False)
        items = [f"{each.start}-{each.stop}" for each in numbers]
        items += [f"{number}@{at}" for number, at in self.edits.items() if number in numbers]
        return ",".join([str(self.read_to), *items]) if len(items) <= CHECKPOINT_ITEMS_MAX else ""

    def on_deleted(self, log_start: int) -> None:
        """Forget the dead letters before the start of the log."""
        if log_start > self._log_start:
            self._log_start = log_start
            self.numbers.set(range(log_start), is_member=False)
            self.edits = {number: at for number, at in self.edits.items() if number >= log_start}
            self.read_to = max(self.read_to, log_start)
            self.is_whole |= self.first <= log_start

    def keep_only_count(self, ranges_max: int) -> None:
        """Bound the memory of a reader that only counts: forget the edits, and the oldest ranges of too many."""
        self.edits.clear()
        if len(self.numbers) > ranges_max:
            cut = self.numbers.start_of(len(self.numbers) - ranges_max)
            self.numbers.set(range(cut), is_member=False)
            self.first, self.is_whole = max(self.first, cut), False
