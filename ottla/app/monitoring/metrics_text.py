"""Names the metrics of an app for Prometheus."""

from collections.abc import Callable, Iterator

from ottla.app.monitoring.metrics import AppReport, HandlerCounts
from ottla.common.histogram import Durations
from ottla.common.prometheus import Family, MetricKind, Sample, histogram, labels, text

COUNTER, GAUGE = MetricKind.COUNTER, MetricKind.GAUGE
LAST_BUCKET = 39
"""Nine minutes: handlers may be slow."""

_HANDLER_METRICS: list[tuple[str, MetricKind, str, Callable[[HandlerCounts], float]]] = [
    ("records_processed_total", COUNTER, "Records that a handler has finished.", lambda counts: counts.processed),
    ("records_failed_total", COUNTER, "Attempts that raised an exception.", lambda counts: counts.failed),
    ("records_retried_total", COUNTER, "Attempts after the first one of a record.", lambda counts: counts.retried),
    (
        "records_given_up_total",
        COUNTER,
        "Records that went to the dead letters, or to the next retry topic.",
        lambda counts: counts.given_up,
    ),
    ("records_filtered_total", COUNTER, "Records that no filter has accepted.", lambda counts: counts.filtered),
    ("records_expired_total", COUNTER, "Records that had expired before their turn.", lambda counts: counts.expired),
    ("hot_keys_total", COUNTER, "Minutes in which one key filled a partition's read-ahead.", lambda it: it.hot_keys),
    ("records_in_flight", GAUGE, "Records that handlers are working on.", lambda counts: counts.in_flight),
    ("records_waiting_for_retry", GAUGE, "Records that have failed and wait.", lambda counts: counts.waiting),
    (
        "handler_outage",
        GAUGE,
        "1 if ten keys fail in a row, so that the handler pauses.",
        lambda counts: counts.is_outage,
    ),
]


def metrics_text(report: AppReport) -> str:
    """Return a report in Prometheus' text format."""
    return text(_families(report))


def _families(report: AppReport) -> Iterator[Family]:
    handlers = [(labels(group=counts.group, handler=counts.handler), counts) for counts in report.handlers]
    for name, kind, meaning, value in _HANDLER_METRICS:
        samples = [Sample(label_set, int(value(counts))) for label_set, counts in handlers]
        yield Family(f"ottla_app_{name}", kind, meaning, samples)
    rows = [(label_set[1:-1], _durations(counts)) for label_set, counts in handlers]
    yield histogram("ottla_app_process_duration_seconds", "How long calls of a handler take.", rows, LAST_BUCKET)
    lags = [
        Sample(labels(group=lag.group, topic=lag.topic, partition=lag.partition), lag.records) for lag in report.lags
    ]
    meaning = "Records of a partition that are not processed, without those that wait for a retry."
    yield Family("ottla_app_partition_lag", GAUGE, meaning, lags)
    ages = [Sample(labels(outbox=name), age_s) for name, age_s in report.outbox_ages_s.items()]
    yield Family("ottla_app_outbox_age_seconds", GAUGE, "How long the oldest unsent row of an outbox has waited.", ages)


def _durations(counts: HandlerCounts) -> Durations:
    durations = Durations()
    durations.buckets, durations.total_ns = counts.calls, counts.total_ns
    return durations
