"""Converts durations to Prometheus histograms."""

from collections.abc import Iterator

from ottla.cluster.metrics.exposition import Family, MetricKind, Sample
from ottla.histogram import Durations

FIRST_BUCKET, LAST_BUCKET = 18, 35
"""From a quarter of a millisecond to half a minute."""


def histogram(name: str, meaning: str, rows: list[tuple[str, Durations]], last: int = LAST_BUCKET) -> Family:
    """Return a Prometheus histogram in seconds. rows: labels without braces, and the durations counted under them.
    last: the largest bucket, up to 2**last nanoseconds.
    """
    return Family(name, MetricKind.HISTOGRAM, meaning, _buckets(rows, last))


def _buckets(rows: list[tuple[str, Durations]], last: int) -> Iterator[Sample]:
    for where, each in rows:
        seen, comma = 0, "," if where else ""
        for index, inside in enumerate(each.buckets):
            seen += inside
            if FIRST_BUCKET <= index <= last:
                yield Sample(f'{{{where}{comma}le="{(1 << index) / 1e9}"}}', seen, "_bucket")
        yield Sample(f'{{{where}{comma}le="+Inf"}}', each.count, "_bucket")
        braces = f"{{{where}}}" if where else ""
        yield Sample(braces, each.total_ns / 1e9, "_sum")
        yield Sample(braces, each.count, "_count")
