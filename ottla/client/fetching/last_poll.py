"""Which records of its last poll a program has not processed. Pure.

A program that commits or polls again has dealt with the record at which its loop stands or was left, but not with the
later ones. So the commit ends behind that record, and the poll begins there.

A program that closes its consumer may have failed at that record. Two signs are used: a loop over the records that was
left early, and an exception on its way through the program. Both can only make the group read records again.

A loop over the consumer itself never finishes. The program means to end it with `break` or `return`, after its record.
An exception leaves that record unprocessed, and is often caught before the consumer closes, around the loop or with a
`break` in its handler. Python tells an iterator nothing about the difference, but the instructions that drop the
iterator show it. Where they are not recognized, the record is read again.
"""

import dis
import inspect
import weakref
from collections import deque
from collections.abc import Callable, Sequence
from types import FrameType
from typing import Any

from ottla.client.fetching.polled_list import PolledList
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.records.record import Record

_DROPS_ITERATOR = ("POP_TOP", "POP_ITER")
"""The instructions with which `break` and `return` drop an iterator."""


class _PartitionList(PolledList[Record]):
    """The records of a pair from `poll_partitions`."""

    def __init__(self, records: Sequence[Record]) -> None:
        super().__init__(records)
        self.first_offset = records[0].offset


class _Rest:
    """Finds the items from an index of the program's list on. A loop with a commit for each item takes linear time."""

    def __init__(self, returned: Sequence[Any], handed_out: PolledList[Any], index: int) -> None:
        self._handed_out, self._iterations, self._index = handed_out, handed_out.iterations, index
        # The program may have sorted its list, or put other things into it.
        self._left = set(map(id, handed_out[index:]))
        self._by_partition: dict[TopicPartition, deque[Any]] = {}
        for item in returned:
            self._by_partition.setdefault(_first_position(item)[0], deque()).append(item)

    def can_advance(self, handed_out: PolledList[Any], index: int) -> bool:
        return handed_out is self._handed_out and handed_out.iterations == self._iterations and index >= self._index

    def first_offsets(self, index: int) -> dict[TopicPartition, int]:
        self._left.difference_update(map(id, self._handed_out[self._index : index]))
        self._index = index
        for items in self._by_partition.values():
            while items and id(items[0]) not in self._left:
                items.popleft()
        return dict(_first_position(items[0]) for items in self._by_partition.values() if items)


class LastPoll:
    """The latest result of `poll` or `poll_partitions`, or the latest record of a loop over the consumer."""

    def __init__(self) -> None:
        self.is_watched = True
        """False for a caller that tracks its records itself. It gets plain lists, which are faster."""
        self._returned: Sequence[Any] = ()
        self._handed_out: PolledList[Any] | None = None
        """The program's copy, which it may sort or empty. A loop over the consumer has none."""
        self._rest: _Rest | None = None
        self._is_in_loop = False
        """Whether a loop over the consumer has got the record, and has not been left on purpose."""
        self._loop: weakref.ref[Any] | None = None
        self._sought: set[TopicPartition] = set()
        self._has_failed = False

    def note(self, returned: Sequence[Any], *, in_loop: bool = False) -> None:
        """Count all earlier records as processed."""
        self._returned, self._handed_out, self._is_in_loop, self._has_failed = returned, None, in_loop, False
        self._rest = None
        self._sought.clear()

    def hand_out(self, returned: list[Any]) -> list[Any]:
        """Do the same as `note`, and return the list for the program."""
        if not self.is_watched:
            return returned
        if not isinstance(returned[0], ConsumerRecord):
            returned = [(partition, _PartitionList(records)) for partition, records in returned]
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
        return self._not_sought(self._offsets_from(self._handed_out, self._handed_out.unfinished_at))

    def uncovered_offsets(self) -> dict[TopicPartition, int]:
        """Return the first offset that a commit must leave out, for the partitions that have one."""
        return self._offsets_behind(lambda polled: polled.commit_ends_at)

    def abandoned_offsets(self) -> dict[TopicPartition, int]:
        """Return the first offset that the next poll must return again, for the partitions that have one."""
        return self._offsets_behind(lambda polled: polled.left_at)

    def _offsets_behind(self, index_in: Callable[[PolledList[Any]], int | None]) -> dict[TopicPartition, int]:
        if self._handed_out is None or (index := index_in(self._handed_out)) is None:
            return {}
        offsets = self._offsets_from(self._handed_out, index + 1)
        match self._handed_out[index : index + 1]:
            case [(TopicPartition() as partition, _PartitionList() as records)] if (
                inner := index_in(records)
            ) is not None:
                if rest := records[inner + 1 :]:
                    first = min(record.offset for record in rest)
                    offsets[partition] = min(first, offsets.get(partition, first))
        return self._not_sought(offsets)

    def _offsets_from(self, handed_out: PolledList[Any], index: int) -> dict[TopicPartition, int]:
        if self._rest is None or not self._rest.can_advance(handed_out, index):
            self._rest = _Rest(self._returned, handed_out, index)
        return self._rest.first_offsets(index)

    def first_offsets(self) -> dict[TopicPartition, int]:
        """Return where the records begin in each partition."""
        return self._not_sought(dict(map(_first_position, reversed(self._returned))))

    def records_by_partition(self) -> dict[TopicPartition, list[Record]]:
        """Return the records of a `poll`; none for `poll_partitions`, whose lists the program may have changed."""
        by_partition: dict[TopicPartition, list[Record]] = {}
        for item in self._returned:
            if isinstance(item, ConsumerRecord):
                by_partition.setdefault(TopicPartition(*item[:2]), []).append(Record(*item[2:7]))
        return by_partition

    def _not_sought(self, offsets: dict[TopicPartition, int]) -> dict[TopicPartition, int]:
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
    return partition, records.first_offset
