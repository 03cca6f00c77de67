"""Histograms of durations."""


class Durations:
    """A histogram of durations in nanoseconds, each bucket twice as wide as the one before."""

    __slots__ = ("buckets", "total_ns")
    SIZE = 65

    def __init__(self) -> None:
        self.buckets = [0] * self.SIZE
        """Bucket n counts durations from 2**(n-1) up to, but not including, 2**n nanoseconds."""
        self.total_ns = 0

    @property
    def count(self) -> int:
        """The number of durations counted."""
        return sum(self.buckets)

    def add(self, duration_ns: int) -> None:
        """Count one duration, which must not be negative."""
        self.buckets[duration_ns.bit_length()] += 1
        self.total_ns += duration_ns

    def since(self, before: Durations) -> Durations:
        """Return what was counted since `before`, an earlier copy."""
        difference = Durations()
        difference.buckets = [count - earlier for count, earlier in zip(self.buckets, before.buckets, strict=True)]
        difference.total_ns = self.total_ns - before.total_ns
        return difference

    def copy(self) -> Durations:
        """Return a copy of the present state."""
        return self.since(Durations())

    def quantile_s(self, quantile: float) -> float:
        """Return the quantile in seconds, 0 without durations. Assumes an even distribution within each bucket."""
        rank, seen = quantile * self.count, 0
        for index, count in enumerate(self.buckets):
            if count and seen + count >= rank:
                low = 1 << (index - 1) if index else 0
                return (low + ((1 << index) - low) * (rank - seen) / count) / 1e9
            seen += count
        return 0.0
