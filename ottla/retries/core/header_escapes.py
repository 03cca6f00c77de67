"""Keeps a producer's headers apart from those that Ottla adds to a copy in a retry log or a dead-letter topic."""

from collections.abc import Iterable

from ottla.records.record import Header
from ottla.retries.core.expiry import EXPIRES_AT

ESCAPE = "ottla-escaped-"
RESERVED = (ESCAPE, "ottla-retry-", "ottla-dead-letters-", "kafka_dlt-", EXPIRES_AT)
"""In a copy, only Ottla may begin the name of a header with one of these. A copy itself never expires."""


def escape(headers: Iterable[Header]) -> list[Header]:
    """Return a record's headers for its copy. `unescape` restores them."""
    return [(ESCAPE + name if name.startswith(RESERVED) else name, value) for name, value in headers]


def unescape(headers: Iterable[Header]) -> tuple[Header, ...]:
    """Return the headers that a copy had in its source, without those that Ottla has added."""
    return tuple(
        (name.removeprefix(ESCAPE), value)
        for name, value in headers
        if name.startswith(ESCAPE) or not name.startswith(RESERVED)
    )
