"""Names the metrics of logins, denied requests and the audit log."""

from collections.abc import Iterator

from ottla.cluster.counters import AuditCounters
from ottla.cluster.security.audit.events import AuditKind
from ottla.common.prometheus import Family, counter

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
        yield counter(name, meaning, counters.events[kind])
    yield counter("ottla_audit_dropped_events_total", "Events that were not logged.", counters.dropped)
