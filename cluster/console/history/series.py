"""Stores rows of numbers by time, in arrays. Pure.

Counters are stored as they are, not as rates, so any two samples give the exact amount between them, and a coarser
step only leaves samples out.
"""

from array import array
from bisect import bisect_right
from collections.abc import Iterable
from typing import Literal, NamedTuple

HOUR_S = 3600
UNKNOWN = -1.0
STEPS_S = (5, 10, 20, 40, 80, 160, 320, 640)
"""Each step divides the next, so nodes with different steps have samples at the same times."""
VALUES_PER_S = 200
"""The most values that a `SeriesStore` takes per second, on average: 5.8 MB in an hour."""
ROUND_VALUES_MAX = VALUES_PER_S * STEPS_S[-1]
SERIES_MAX = 10_000


class SeriesKey(NamedTuple):
    """Names a series."""

    kind: Literal["node", "topic", "offsets", "error"]
    name: str = ""
    """The topic or the error code."""
    group: str = ""
    """Only a series of offsets has a group."""


class SampleSeries:
    """Keeps the samples of one thing for `keep_s`. A sample that equals the one before takes no memory."""

    __slots__ = ("_keep_s", "_times_s", "_values", "_width", "last_s")

    def __init__(self, keep_s: int) -> None:
        self._keep_s = keep_s
        self._times_s = array("q")
        self._values = array("d")
        self._width = self.last_s = 0

    def add_sample(self, at_s: int, values: Iterable[float]) -> None:
        """Store a sample. Earlier samples get UNKNOWN for new columns. They are dropped if the clock was set back, or
        if there are fewer columns than before.
        """
        row = array("d", values)
        if at_s <= self.last_s or len(row) < self._width:
            del self._times_s[:], self._values[:]
        if len(row) != self._width:
            self._widen(len(row))
        if row != self._values[-self._width :]:
            self._times_s.append(at_s)
            self._values += row
        self.last_s = at_s
        # The newest of the expired samples stays, because it is valid until the next one.
        expired = bisect_right(self._times_s, at_s - self._keep_s) - 1
        if expired > 0:
            del self._times_s[:expired], self._values[: expired * self._width]

    def _widen(self, width: int) -> None:
        padding, values = array("d", [UNKNOWN]) * (width - self._width), array("d")
        for index in range(len(self._times_s)):
            values += self._row(index) + padding
        self._values, self._width = values, width

    def _row(self, index: int) -> array[float]:
        return self._values[index * self._width : (index + 1) * self._width]

    def sample_at(self, at_s: int) -> list[float]:
        """Return the sample that was valid at a time; it is empty before the first sample and after the last."""
        index = bisect_right(self._times_s, at_s) - 1
        return self._row(index).tolist() if index >= 0 and at_s <= self.last_s else []


class SeriesStore:
    """Keeps an hour of many series in bounded memory: the more values a round of samples has, the longer its step.

    Series beyond SERIES_MAX, and values beyond ROUND_VALUES_MAX in one round, are not stored.
    """

    def __init__(self) -> None:
        self._series: dict[SeriesKey, SampleSeries] = {}
        self._step_s = STEPS_S[0]
        self._used_s: dict[int, int] = {}
        self._round_s = self._values = 0

    @property
    def coarsest_step_s(self) -> int:
        """The longest step of the last hour."""
        return max(self._used_s, default=self._step_s)

    def __contains__(self, key: SeriesKey) -> bool:
        return key in self._series

    def begin_round(self, now_s: int) -> bool:
        """Begin a round of samples if one is due. Returns whether it is."""
        at_s = now_s - now_s % self._step_s
        if at_s <= self._round_s <= now_s:
            return False
        self._round_s, self._values = at_s, 0
        return True

    def add_sample(self, key: SeriesKey, values: list[float]) -> None:
        """Store a sample of the current round."""
        self._values += len(values) + 1
        series = self._series.get(key)
        if self._values > ROUND_VALUES_MAX or (series is None and len(self._series) >= SERIES_MAX):
            return
        if series is None:
            series = self._series[key] = SampleSeries(HOUR_S)
        series.add_sample(self._round_s, values)

    def end_round(self) -> None:
        """Choose the next step, and drop series that ended an hour ago, or all ended ones if there is no room."""
        self._step_s = next((step_s for step_s in STEPS_S if self._values <= step_s * VALUES_PER_S), STEPS_S[-1])
        self._used_s = {step_s: at_s for step_s, at_s in self._used_s.items() if at_s > self._round_s - HOUR_S}
        self._used_s[self._step_s] = self._round_s
        oldest_s = self._round_s - (HOUR_S if len(self._series) < SERIES_MAX else 0)
        for key in [key for key, series in self._series.items() if series.last_s < oldest_s]:
            del self._series[key]

    def sample_at(self, key: SeriesKey, at_s: int) -> list[float]:
        """Return the sample of a series at a time; it is empty if there is none."""
        series = self._series.get(key)
        return [] if series is None else series.sample_at(at_s)

    def round_before(self, at_s: int) -> int:
        """Return the time of the last round that was not after `at_s`."""
        return min(at_s - at_s % self._step_s, self._round_s)
