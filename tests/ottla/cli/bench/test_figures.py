"""The percentiles of `ottla bench`."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cli.bench.figures import Latencies, percentile


@given(st.lists(st.floats(0, 600)), st.sampled_from([0, 50, 99, 99.9, 100]))
def test_a_histogram_has_the_percentiles_of_its_values(values: list[float], rank: float) -> None:
    latencies = Latencies()
    for seconds in values:
        latencies.add(seconds)
    assert latencies.ms(rank) == pytest.approx(percentile(values, rank) * 1000, rel=0.006, abs=0.001)
