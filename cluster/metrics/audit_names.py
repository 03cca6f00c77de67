"""Names the metrics of logins, denied requests and the audit log."""

from collections.abc import Iterator

from ottla.cluster.counters import AuditCounters
from ottla.cluster.security.audit.events import AuditKind
from ottla.common.prometheus import Family, MetricKind, single_series

_COUNTED = (
    ("ottla_logins_total", AuditKind.LOGIN, "Successful logins."),
    ("ottla_failed_logins_total", AuditKind.LOGIN_FAILED, "Failed logins, including calls without credentials."),
    ("ottla_ended_sessions_total", AuditKind.SESSION_ENDED, "Sessions that have expired or whose user was deleted."),
    ("ottla_denied_requests_total", AuditKind.DENIED, "Denials of the authorizer, without repetitions in a second."),
)


def audit_families(counters: AuditCounters | None) -> Iterator[Family]:
    """Yield the metrics of a node with security; nothing for another node."""
    if counters is None:
        return
    for name, kind, meaning in _COUNTED:
        yield single_series(name, MetricKind.COUNTER, meaning, counters.events[kind])
    yield single_series(
        "ottla_audit_dropped_events_total", MetricKind.COUNTER, "Events that were not logged.", counters.dropped
    )
