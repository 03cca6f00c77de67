"""Renders the metrics of nodes and apps as text for Prometheus.

Formats: Prometheus text 0.0.4 and OpenMetrics 1.0.0.
"""

from collections.abc import Iterable, Iterator
from enum import Enum
from typing import NamedTuple, Protocol

from ottla.common.histogram import Durations
from ottla.common.rounds import SMALL_SHARE, yield_to_loop

SERIES_MAX = 20_000
MAX_SERIES_PER_STEP = 100
"""`render` yields to the event loop after this many, because a scrape must not delay requests."""
FIRST_BUCKET, LAST_BUCKET = 18, 35
"""From a quarter of a millisecond to half a minute."""

PLAIN = "text/plain; version=0.0.4; charset=utf-8"
OPENMETRICS = "application/openmetrics-text; version=1.0.0; charset=utf-8"


class MetricKind(Enum):
    """The type of a family."""

    COUNTER = "counter"
    GAUGE = "gauge"
    HISTOGRAM = "histogram"
    ANY = "untyped"
    """The family keeps a well-known name that does not match the rules for its real type."""


class Sample(NamedTuple):
    """One series."""

    labels: str
    """The result of the function `labels`."""
    value: float
    suffix: str = ""
    """Names a part of a histogram."""


class Family(NamedTuple):
    """One metric name with all its series. A counter's name ends in `_total`."""

    name: str
    kind: MetricKind
    meaning: str
    samples: Iterable[Sample]


class MetricFamilies(Protocol):
    """Provides metrics under the names that one kind of dashboard expects."""

    async def families(self, query: str, /) -> list[Family]:
        """Return all metric families with their current values."""
        ...


def labels(**values: object) -> str:
    """Return `{a="1",b="2"}` with escaped values."""
    return "{" + ",".join(f'{name}="{escaped(str(value))}"' for name, value in values.items()) + "}"


def escaped(value: str) -> str:
    """Escape a label value for both formats."""
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def single_series(name: str, kind: MetricKind, meaning: str, value: float) -> Family:
    """Return a family with a single series."""
    return Family(name, kind, meaning, (Sample("", value),))


def gauge(name: str, meaning: str, value: float) -> Family:
    """Return a gauge with a single series."""
    return single_series(name, MetricKind.GAUGE, meaning, value)


def counter(name: str, meaning: str, value: float) -> Family:
    """Return a counter with a single series."""
    return single_series(name, MetricKind.COUNTER, meaning, value)


def histogram(name: str, meaning: str, rows: list[tuple[str, Durations]], last: int = LAST_BUCKET) -> Family:
    """Return a Prometheus histogram in seconds, whose largest bucket ends at 2**last nanoseconds.

    Each row has labels without braces, and the durations counted under them.
    """
    return Family(name, MetricKind.HISTOGRAM, meaning, _buckets(rows, last))


def _buckets(rows: list[tuple[str, Durations]], last: int) -> Iterator[Sample]:
    for label_text, durations in rows:
        seen, comma = 0, "," if label_text else ""
        for index, count in enumerate(durations.buckets):
            seen += count
            if FIRST_BUCKET <= index <= last:
                yield Sample(f'{{{label_text}{comma}le="{(1 << index) / 1e9}"}}', seen, "_bucket")
        yield Sample(f'{{{label_text}{comma}le="+Inf"}}', durations.count, "_bucket")
        braces = f"{{{label_text}}}" if label_text else ""
        yield Sample(braces, durations.total_ns / 1e9, "_sum")
        yield Sample(braces, durations.count, "_count")


def text(families: Iterable[Family]) -> str:
    """Render a small number of series at once."""
    return "".join(f"{line}\n" for family in families for line in _lines(family, openmetrics=False))


async def render(families: Iterable[Family], *, openmetrics: bool, shared: str = "") -> list[bytes]:
    """Render at most SERIES_MAX series, each with the `shared` labels. A last one counts those that were left out."""
    slices: list[bytes] = []
    lines: list[str] = []
    shown = dropped = 0
    for family in families:
        head = _head(family, openmetrics)
        for sample in family.samples:
            lines += head
            head = []
            if shown < SERIES_MAX:
                all_labels = (
                    f"{shared[:-1]},{sample.labels[1:]}" if shared and sample.labels else shared or sample.labels
                )
                lines.append(f"{family.name}{sample.suffix}{all_labels} {sample.value}")
                shown += 1
            else:
                dropped += 1
            if (shown + dropped) % MAX_SERIES_PER_STEP == 0:
                slices.append(_joined(lines))
                lines = []
                await yield_to_loop(SMALL_SHARE)
    if shown:
        lines += _lines(_dropped(dropped, shared), openmetrics)
    if openmetrics:
        lines.append("# EOF")
    slices.append(_joined(lines))
    return slices


async def merge_pages(pages: Iterable[bytes], *, openmetrics: bool) -> list[bytes]:
    """Join rendered pages whose series differ in a label. Both formats need the series of a family in one place."""
    families: dict[bytes, list[bytes]] = {}
    for page in pages:
        for family in (b"\n" + page.removesuffix(b"# EOF\n").rstrip()).split(b"\n# HELP ")[1:]:
            meaning, type_line, series = family.split(b"\n", 2)
            families.setdefault(type_line, [b"# HELP " + meaning, type_line]).append(series)
        await yield_to_loop(SMALL_SHARE)
    return [b"\n".join([*lines, b""]) for lines in families.values()] + [b"# EOF\n"] * openmetrics


def _dropped(count: int, shared: str) -> Family:
    meaning = f"Series left out because there are more than {SERIES_MAX}."
    return Family("ottla_metrics_dropped_series", MetricKind.GAUGE, meaning, [Sample(shared, count)])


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
