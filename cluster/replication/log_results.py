"""What appends to a partition and reads from it return."""

from typing import NamedTuple


class Appended(NamedTuple):
    """The result of an append: the records are at [base_offset, end_offset)."""

    base_offset: int
    end_offset: int
    append_time_ms: int
    leader_epoch: int
    """The epoch that accepted the records."""
    duplicate: bool = False
    """Whether the log already contained them."""


class LogRead(NamedTuple):
    """Whole batches and the offset that follows them. The first batch may start before the requested offset."""

    batches: memoryview
    next_offset: int
