"""Metrics as text: both formats, their limits, and yielding to other tasks."""

import asyncio

import pytest

from ottla.common import prometheus
from ottla.common.histogram import Durations
from ottla.common.prometheus import Family, MetricKind, Sample, histogram, labels, render, single_series


def text(*families: Family, openmetrics: bool = False) -> str:
    return b"".join(asyncio.run(render(families, openmetrics=openmetrics))).decode()


def test_a_counter_in_both_formats() -> None:
    family = single_series("a_total", MetricKind.COUNTER, "Things.", 3)
    assert text(family).startswith("# HELP a_total Things.\n# TYPE a_total counter\na_total 3\n")
    found = text(family, openmetrics=True)
    assert found.startswith("# HELP a Things.\n# TYPE a counter\na_total 3\n")
    assert found.endswith("\n# EOF\n")


def test_a_metric_whose_type_does_not_fit_its_name_is_untyped() -> None:
    family = single_series("lag_sum", MetricKind.ANY, "Records.", 3)
    assert "# TYPE lag_sum untyped\n" in text(family)
    assert "# TYPE lag_sum unknown\n" in text(family, openmetrics=True)


def test_names_of_groups_may_be_anything() -> None:
    assert labels(group='a"b\\c\nd') == r'{group="a\"b\\c\nd"}'


def test_a_family_without_series_is_not_mentioned() -> None:
    assert "empty" not in text(Family("empty", MetricKind.GAUGE, "Nothing.", ()))


def test_excess_series_are_dropped_and_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(prometheus, "SERIES_MAX", 10)
    found = text(
        Family("many", MetricKind.GAUGE, "Many.", (Sample(labels(n=n), n) for n in range(17))),
        single_series("more", MetricKind.GAUGE, "More.", 1),
    )
    assert found.count("\nmany{") == 10
    assert "\nottla_metrics_dropped_series 8\n" in found


async def test_rendering_yields_to_other_tasks() -> None:
    """10,000 series take 40 loop iterations. Rendering them in one would delay every client."""

    turns = 0

    async def other() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    async with asyncio.TaskGroup() as tasks:
        beside = tasks.create_task(other())
        many = Family("m", MetricKind.GAUGE, "Many.", (Sample(labels(n=n), n) for n in range(10_000)))
        slices = await render([many], openmetrics=False)
        beside.cancel()
    assert turns >= 40
    assert max(map(len, slices)) < 10_000


def test_a_histogram_adds_up() -> None:
    durations = Durations()
    for duration_ns in (10**5, 10**6, 10**8, 10**11):
        durations.add(duration_ns)
    found = text(histogram("h_seconds", "Times.", [('a="b"', durations)]))
    assert 'h_seconds_bucket{a="b",le="0.000262144"} 1\n' in found
    assert 'h_seconds_bucket{a="b",le="0.134217728"} 3\n' in found
    assert 'h_seconds_bucket{a="b",le="34.359738368"} 3\n' in found
    assert 'h_seconds_bucket{a="b",le="+Inf"} 4\n' in found
    assert 'h_seconds_sum{a="b"} 100.1011\n' in found
    assert 'h_seconds_count{a="b"} 4\n' in found
