"""What appends to a partition and reads from it return."""

from typing import NamedTuple


class Appended(NamedTuple):
    """The result of an append: records are at [base_offset, end_offset).

    leader_epoch: the epoch that accepted them. duplicate: the log already contained them.
    """

    base_offset: int
    end_offset: int
    append_time_ms: int
    leader_epoch: int
    duplicate: bool = False


class LogRead(NamedTuple):
    """Whole batches and the offset that follows them. The first batch may start before the requested offset."""

    batches: memoryview
    next_offset: int
