"""Which records of its last poll a program has not processed when it closes its consumer. Pure.

A poll counts the records of the one before as processed. At the end there is no further poll, so two signs are used: a
loop over the records that was left early, and an exception on its way through the program. Both can only make the
group read records again.

A loop over the consumer itself never finishes. The program means to end it with `break` or `return`, after its record.
An exception leaves that record unprocessed, and is often caught before the consumer closes, around the loop or with a
`break` in its handler. Python tells an iterator nothing about the difference, but the instructions that drop the
iterator show it. Where they are not recognized, the record is read again.
"""

import dis
import inspect
import weakref
from collections.abc import Iterable, Iterator, Sequence
from types import FrameType
from typing import Any

from ottla.client.records import ConsumerRecord, TopicPartition

_DROPS_ITERATOR = ("POP_TOP", "POP_ITER")
"""The instructions with which `break` and `return` drop an iterator."""


class PolledList[T](list[T]):
    """A list that notes how far it was iterated."""

    unfinished_at: int | None = None
    """The index of the item that an iteration has handed out last, unless that iteration has reached the end."""

    def __iter__(self) -> Iterator[T]:
        for index, item in enumerate(super().__iter__()):
            self.unfinished_at = index
            try:
                yield item
            except GeneratorExit:
                # An inner loop over the same list may have finished meanwhile.
                self.unfinished_at = index
                raise
        self.unfinished_at = None


class LastPoll:
    """The latest result of `poll` or `poll_partitions`, or the latest record of a loop over the consumer."""

    def __init__(self) -> None:
        self._returned: Sequence[Any] = ()
        self._handed_out: PolledList[Any] | None = None
        """The program's copy, which it may sort or empty. A loop over the consumer has none."""
        self._is_in_loop = False
        """Whether a loop over the consumer has got the record, and has not been left on purpose."""
        self._loop: weakref.ref[Any] | None = None
        self._sought: set[TopicPartition] = set()
        self._has_failed = False

    def note(self, returned: Sequence[Any], *, in_loop: bool = False) -> None:
        """Count all earlier records as processed."""
        self._returned, self._handed_out, self._is_in_loop, self._has_failed = returned, None, in_loop, False
        self._sought.clear()

    def hand_out[T](self, returned: Sequence[T]) -> list[T]:
        """Do the same as `note`, and return the list for the program."""
        self.note(returned)
        self._handed_out = handed_out = PolledList(returned)
        return handed_out

    def watch_loop[T](self, iterator: T) -> T:
        """Return the iterator of a loop over the consumer, and notice how the program leaves that loop."""
        self._loop = weakref.ref(iterator, self._note_end_of_loop)
        return iterator

    def _note_end_of_loop(self, _: object) -> None:
        here = inspect.currentframe()
        if here is not None and (program := here.f_back) is not None:
            self._is_in_loop &= not _leaves_on_purpose(program)

    def note_leaving(self, error: BaseException | None, outer_error: BaseException | None) -> None:
        """Note the exception with which the program leaves its group, if any. One that it was handling already when it
        created the consumer says nothing about the records.
        """
        self._has_failed |= error is not None and error is not outer_error

    def note_seek(self, partition: TopicPartition) -> None:
        """Leave the position of a partition to the program."""
        self._sought.add(partition)

    def unprocessed_offsets(self) -> dict[TopicPartition, int]:
        """Return the first offset that may not be processed, for the partitions that have one."""
        if self._has_failed or self._is_in_loop:
            return self.first_offsets()
        if self._handed_out is None or self._handed_out.unfinished_at is None:
            return {}
        # The program may have put other things into its list.
        left = set(map(id, self._handed_out[self._handed_out.unfinished_at :]))
        return self._first_offsets(item for item in self._returned if id(item) in left)

    def first_offsets(self) -> dict[TopicPartition, int]:
        """Return where the records begin in each partition."""
        return self._first_offsets(self._returned)

    def _first_offsets(self, items: Iterable[Any]) -> dict[TopicPartition, int]:
        offsets: dict[TopicPartition, int] = {}
        for item in items:
            offsets.setdefault(*_first_position(item))
        return {partition: offset for partition, offset in offsets.items() if partition not in self._sought}


def _leaves_on_purpose(frame: FrameType) -> bool:
    """Return whether a frame executes a `break` or a `return`, and not from within an `except` block."""
    if dis.opname[frame.f_code.co_code[frame.f_lasti]] not in _DROPS_ITERATOR:
        return False
    on_line = (
        each
        for each in dis.get_instructions(frame.f_code)
        if each.positions and each.positions.lineno == frame.f_lineno
    )
    return all(each.opname != "POP_EXCEPT" for each in on_line if each.offset < frame.f_lasti)


def _first_position(item: Any) -> tuple[TopicPartition, int]:
    if isinstance(item, ConsumerRecord):
        return TopicPartition(item.topic, item.partition), item.offset
    partition, records = item
    return partition, records[0].offset
