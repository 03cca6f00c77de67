"""Renders metrics as text for Prometheus, in slices so that the event loop stays responsive.

Formats: Prometheus text 0.0.4 and OpenMetrics 1.0.0.
"""

import asyncio
from collections.abc import Iterable, Iterator
from enum import Enum
from typing import NamedTuple

from ottla.cluster.event_loop.slices import SLICE

SERIES_MAX = 20_000

PLAIN = "text/plain; version=0.0.4; charset=utf-8"
OPENMETRICS = "application/openmetrics-text; version=1.0.0; charset=utf-8"


class MetricKind(Enum):
    """The type of a family. ANY: the family keeps a well-known name that does not match the rules for its real type."""

    COUNTER = "counter"
    GAUGE = "gauge"
    HISTOGRAM = "histogram"
    ANY = "untyped"


class Sample(NamedTuple):
    """One series. labels: the result of `labels`. suffix: names a part of a histogram."""

    labels: str
    value: float
    suffix: str = ""


class Family(NamedTuple):
    """One metric name with all its series. A counter's name ends in `_total`."""

    name: str
    kind: MetricKind
    meaning: str
    samples: Iterable[Sample]


def labels(**values: object) -> str:
    """Return `{a="1",b="2"}` with escaped values."""
    return "{" + ",".join(f'{name}="{escaped(str(value))}"' for name, value in values.items()) + "}"


def escaped(value: str) -> str:
    """Escape a label value for both formats."""
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def one(name: str, kind: MetricKind, meaning: str, value: float) -> Family:
    """Return a family with a single series."""
    return Family(name, kind, meaning, (Sample("", value),))


def text(families: Iterable[Family]) -> str:
    """Render a small number of series at once."""
    return "".join(f"{line}\n" for family in families for line in _lines(family, openmetrics=False))


async def render(families: Iterable[Family], *, openmetrics: bool) -> list[bytes]:
    """Render at most SERIES_MAX series. The last one counts those that were left out."""
    slices: list[bytes] = []
    lines: list[str] = []
    shown = dropped = 0
    for family in families:
        head = _head(family, openmetrics)
        for sample in family.samples:
            lines += head
            head = []
            if shown < SERIES_MAX:
                lines.append(f"{family.name}{sample.suffix}{sample.labels} {sample.value}")
                shown += 1
            else:
                dropped += 1
            if (shown + dropped) % SLICE == 0:
                slices.append(_joined(lines))
                lines = []
                await asyncio.sleep(0)
    if shown:
        lines += _lines(_dropped(dropped), openmetrics)
    if openmetrics:
        lines.append("# EOF")
    slices.append(_joined(lines))
    return slices


def _dropped(count: int) -> Family:
    meaning = f"Series left out because there are more than {SERIES_MAX}."
    return one("ottla_metrics_dropped_series", MetricKind.GAUGE, meaning, count)


def _lines(family: Family, openmetrics: bool) -> Iterator[str]:
    yield from _head(family, openmetrics)
    for sample in family.samples:
        yield f"{family.name}{sample.suffix}{sample.labels} {sample.value}"


def _head(family: Family, openmetrics: bool) -> list[str]:
    name, kind = family.name, family.kind.value
    if openmetrics:
        name = name.removesuffix("_total") if family.kind is MetricKind.COUNTER else name
        kind = "unknown" if family.kind is MetricKind.ANY else kind
    return [f"# HELP {name} {family.meaning}", f"# TYPE {name} {kind}"]


def _joined(lines: list[str]) -> bytes:
    return ("\n".join(lines) + "\n").encode() if lines else b""
