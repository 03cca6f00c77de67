"""The results of benchmarks."""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hdrh.histogram import HdrHistogram

# Latencies from a microsecond to ten minutes, with three significant digits.
LOWEST_US, HIGHEST_US, DIGITS = 1, 600_000_000, 3


class Latencies:
    """A histogram of latencies in seconds."""

    def __init__(self) -> None:
        self._histogram = HdrHistogram(LOWEST_US, HIGHEST_US, DIGITS)

    def add(self, seconds: float) -> None:
        """Record a latency."""
        self._histogram.record_value(max(LOWEST_US, min(HIGHEST_US, int(seconds * 1_000_000))))

    def ms(self, percentile: float) -> float:
        """Return a percentile in milliseconds."""
        return round(float(self._histogram.get_value_at_percentile(percentile)) / 1000, 3)


@dataclass(frozen=True, slots=True)
class Throughput:
    """The result of a throughput benchmark. Latencies are from send to acknowledgement."""

    records: int
    size_bytes: int
    """The bytes of all values."""
    seconds: float
    p50_ms: float | None = None
    p99_ms: float | None = None

    def facts(self) -> dict[str, float | int]:
        """Return the results as names and numbers."""
        figures: dict[str, float | int] = {
            "records": self.records,
            "seconds": round(self.seconds, 3),
            "records_per_s": round(self.records / self.seconds),
            "mb_per_s": round(self.size_bytes / self.seconds / 1e6, 2),
        }
        if self.p50_ms is not None and self.p99_ms is not None:
            figures |= {"ack_p50_ms": self.p50_ms, "ack_p99_ms": self.p99_ms}
        return figures


def percentile(values: Iterable[float], rank: float) -> float:
    """Return the nearest-rank percentile (0 to 100) of the values, 0 if there are none."""
    ordered: Sequence[float] = sorted(values)
    if not ordered:
        return 0.0
    return ordered[max(0, math.ceil(len(ordered) * rank / 100) - 1)]
