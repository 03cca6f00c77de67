"""The results of benchmarks."""

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass


class Latencies:
    """A histogram of latencies. It keeps three significant digits, so a long run needs no more memory."""

    def __init__(self) -> None:
        self._counts = Counter[float]()

    def add(self, seconds: float) -> None:
        """Record a latency."""
        self._counts[float(f"{seconds:.2e}")] += 1

    def ms(self, rank: float) -> float:
        """Return the nearest-rank percentile (0 to 100) in milliseconds, 0 if there are no latencies."""
        remaining = math.ceil(self._counts.total() * rank / 100)
        for seconds, count in sorted(self._counts.items()):
            remaining -= count
            if remaining <= 0:
                return round(seconds * 1000, 3)
        return 0.0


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
