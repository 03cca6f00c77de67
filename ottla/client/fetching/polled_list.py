"""The list that a poll returns. It notes how far the program has iterated over it. Pure.

A program may iterate several times, also within its loop: to log, to decode or to search. So a `for` statement, which
is where programs process records, counts for more than other iterations, such as `any(...)` and `next(iter(...))`.
"""

import dis
import inspect
from collections.abc import Iterator
from types import FrameType


class PolledList[T](list[T]):
    """A list that notes how far it was iterated."""

    unfinished_at: int | None = None
    """The index of the item that an iteration has handed out last, unless that iteration has reached the end."""
    iterations = 0
    """How many have begun."""
    open_loops = 0
    """How many `for` statements are iterating now."""
    _has_finished = False
    """Whether any iteration has reached the end."""
    _has_left_loop = False
    """Whether the iteration of `unfinished_at` was a `for` statement that has ended."""

    def __iter__(self) -> Iterator[T]:
        here = inspect.currentframe()
        is_loop = here is not None and here.f_back is not None and _runs_for_statement(here.f_back)
        # A frame that refers to itself would keep the records until a garbage collection.
        del here
        outer_at = self.unfinished_at if self.open_loops else None
        self.iterations += 1
        self.open_loops += is_loop
        self._has_left_loop = False
        index: int | None = None
        try:
            for index, item in enumerate(super().__iter__()):
                self.unfinished_at = index
                yield item
            index, self._has_finished = None, True
        finally:
            self.open_loops -= is_loop
            self.unfinished_at = outer_at if self.open_loops else index
            self._has_left_loop = is_loop

    @property
    def commit_ends_at(self) -> int | None:
        """The index of the last item that a commit covers; None for all items."""
        return None if self._has_finished and not self.open_loops else self.unfinished_at

    @property
    def left_at(self) -> int | None:
        """The index of the item at which the program has given up the rest, if it has. A loop that still runs, perhaps
        in another task, will get to them.
        """
        if self.open_loops or (self._has_finished and not self._has_left_loop):
            return None
        return self.unfinished_at


def _runs_for_statement(frame: FrameType) -> bool:
    return frame.f_code.co_name != "<genexpr>" and dis.opname[frame.f_code.co_code[frame.f_lasti]] == "FOR_ITER"
