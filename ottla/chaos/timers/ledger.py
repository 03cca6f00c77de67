"""What the answers about scheduled records have promised, and whether their topic agrees. Pure.

Each value is scheduled once, and each name has one client. So an answer about a name concerns a known value.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple


class Appeared(NamedTuple):
    """A record of the topic."""

    value: str
    timestamp_ms: int


class TimerLedger:
    """The values that were acknowledged."""

    def __init__(self) -> None:
        self.mistakes: list[str] = []
        self._once: set[str] = set()
        self._cancelled: set[str] = set()
        self._repeating: set[str] = set()
        self._latest: dict[str, str] = {}

    def on_stored(self, value: str, name: str = "", *, repeats: bool = False) -> None:
        """Note an acknowledged value. It is now the latest one of its name."""
        (self._repeating if repeats else self._once).add(value)
        self._latest[name or value] = value

    def on_stopped(self, name: str, *, is_cancelled: bool) -> None:
        """Note the answer about the latest value of a name. A value without a name stands for itself."""
        value = self._latest.pop(name, None)
        if is_cancelled and value is None:
            self.mistakes.append(f"{name} was cancelled, although nothing waited under that name")
        elif is_cancelled and value in self._once:
            self._cancelled.add(value)

    def problems(self, log: Sequence[Appeared], cancelled_at_end: int) -> Iterator[str]:
        """Compare the topic, for which nothing waits any more, and the number that its last cancellation has named."""
        yield from self.mistakes
        counts = Counter(record.value for record in log if record.value not in self._repeating)
        yield from (
            f"{value} has appeared although it was cancelled" for value in sorted(self._cancelled & set(counts))
        )
        yield from (f"{value} has appeared {count} times" for value, count in counts.items() if count > 1)
        runs = Counter(record for record in log if record.value in self._repeating)
        yield from (f"the run of {value} at {at_ms} has appeared twice" for (value, at_ms), n in runs.items() if n > 1)
        missing = sorted(self._once - self._cancelled - set(counts))
        if len(missing) != cancelled_at_end:
            yield f"{cancelled_at_end} records were cancelled at the end, but these have not appeared: {missing}"
