"""What a read from a partition returns."""

from typing import NamedTuple


class LogRead(NamedTuple):
    """Whole batches and the offset that follows them. The first batch may start before the requested offset."""

    batches: memoryview
    next_offset: int
