"""Names the metrics of the listeners with TLS."""

from collections.abc import Iterator, Sequence

from ottla.cluster.counters import TlsCounters
from ottla.common.prometheus import Family, MetricKind, Sample, labels

DAY_S = 86_400
_COUNTED = (
    ("reloads_total", "reloads", MetricKind.COUNTER, "Renewals of certificates or TLS settings."),
    ("failed_reloads_total", "failed_reloads", MetricKind.COUNTER, "Renewals that were refused as invalid."),
    ("outdated", "is_outdated", MetricKind.GAUGE, "1 while the files are invalid and older certificates are in use."),
    ("failed_handshakes_total", "failed_handshakes", MetricKind.COUNTER, "Failed handshakes."),
)


def tls_families(listeners: Sequence[tuple[str, TlsCounters]], now_s: float) -> Iterator[Family]:
    """Yield the metrics of these listeners.

    Args:
        now_s: Seconds since the epoch.
    """
    if not listeners:
        return
    yield Family(
        "ottla_tls_expiry_days",
        MetricKind.GAUGE,
        "Days until the listener's certificate, or the first of its trusted CAs, expires.",
        [
            Sample(labels(listener=name, kind=kind), round((expiry_s - now_s) / DAY_S, 3))
            for name, counters in listeners
            for kind, expiry_s in counters.expiry_s.items()
        ],
    )
    for suffix, field, kind, meaning in _COUNTED:
        samples = [Sample(labels(listener=name), int(getattr(counters, field))) for name, counters in listeners]
        yield Family(f"ottla_tls_{suffix}", kind, meaning, samples)
