"""Stores in a commit's metadata which records beyond the committed offset are finished.

Handlers of different keys finish in any order, and a group commits one offset: the lowest that is not finished.
Without this metadata, the records finished beyond it would run again after a crash.

The metadata also repeats the committed offset. A commit without that comes from a tool that has reset the group.
"""

import base64
import binascii
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ottla.migrations.commits import with_repeated_offset

RANGES_BYTES = 2900
"""With this many bytes of ranges, the text stays below the default of `offset.metadata.max.bytes`, 4,096."""


class OffsetRange(NamedTuple):
    """A range of offsets; `end` is exclusive."""

    start: int
    end: int


class FinishedOffsets:
    """The set of finished offsets: all below `low`, and ranges beyond it."""

    def __init__(self, low: int, spans: Iterable[OffsetRange] = ()) -> None:
        self.low = low
        self._end_of: dict[int, int] = {}  # The ranges, by start. None touches another one or `low`.
        self._start_of: dict[int, int] = {}  # The same ranges, by end.
        for span in spans:
            self.add(*span)

    def add(self, start: int, end: int) -> None:
        """Add offsets from start to end, exclusive. None of them may be finished already."""
        if start == self.low and not self._end_of:
            self.low = end
            return
        if start == self.low:
            self.low = self._end_of.pop(end, end)
            self._start_of.pop(self.low, None)
            return
        before = self._start_of.pop(start, None)
        if before is not None:
            start = before
        after = self._end_of.pop(end, None)
        if after is not None:
            end = after
        self._end_of[start] = end
        self._start_of[end] = start

    def fill(self, start: int, end: int) -> None:
        """Add offsets from start to end, exclusive. Some of them may be finished already."""
        start = max(start, self.low)
        for span in self.spans:
            if span.start < end and span.end > start:
                if start < span.start:
                    self.add(start, span.start)
                start = max(start, span.end)
        if start < end:
            self.add(start, end)

    def ends_at(self, offset: int) -> bool:
        """Return whether adding this offset would extend a range, instead of beginning one."""
        return offset == self.low or offset in self._start_of

    def __contains__(self, offset: int) -> bool:
        return offset < self.low or any(a <= offset < b for a, b in self._end_of.items())

    @property
    def count(self) -> int:
        """The number of ranges beyond `low`."""
        return len(self._end_of)

    @property
    def end(self) -> int:
        """The end of the last range, or `low`."""
        return max(self._start_of, default=self.low)

    @property
    def spans(self) -> Sequence[OffsetRange]:
        """The ranges beyond `low`, sorted."""
        return [OffsetRange(start, end) for start, end in sorted(self._end_of.items())]


def encode(committed: int, spans: Iterable[OffsetRange]) -> str:
    """Encode sorted ranges beyond the committed offset as metadata. Further fields may follow, each after a `;`.

    Ranges that do not fit are left out: their records run again after a crash.
    """
    numbers = bytearray()
    at = committed
    for span in spans:
        if len(numbers) > RANGES_BYTES:
            break
        _put(numbers, span.start - at)
        _put(numbers, span.end - span.start)
        at = span.end
    return _prefix(committed) + base64.b64encode(numbers).decode()


def is_reset(committed: int, metadata: str) -> bool:
    """Return whether a position does not come from `encode`: the group is new, or a tool has reset its offset."""
    return not with_repeated_offset(committed, metadata).startswith(_prefix(committed))


def decode(committed: int, metadata: str) -> Sequence[OffsetRange]:
    """Decode metadata from `encode`. Returns nothing for foreign or damaged metadata: the records then run again."""
    if is_reset(committed, metadata):
        return ()
    metadata = with_repeated_offset(committed, metadata)
    try:
        numbers = _numbers(base64.b64decode(metadata.removeprefix(_prefix(committed)).partition(";")[0], validate=True))
    except binascii.Error, ValueError:
        return ()
    spans = []
    at = committed
    for gap, length in zip(numbers[::2], numbers[1::2], strict=False):
        if gap <= 0 or length <= 0:
            return ()
        spans.append(OffsetRange(at + gap, at + gap + length))
        at = spans[-1].end
    return spans


def _prefix(committed: int) -> str:
    return f"ottla1:{committed}:"


def _put(target: bytearray, number: int) -> None:
    while number > 127:
        target.append(number & 127 | 128)
        number >>= 7
    target.append(number)


def _numbers(data: bytes) -> list[int]:
    numbers, number, shift = [], 0, 0
    for byte in data:
        number |= (byte & 127) << shift
        shift += 7
        if byte < 128:
            numbers.append(number)
            number = shift = 0
    if shift or len(numbers) % 2:
        raise ValueError("cut off")
    return numbers
