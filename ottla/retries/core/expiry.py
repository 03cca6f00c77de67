"""The header that says until when a record may be handled."""

from collections.abc import Sequence

from ottla.records.record import Header

EXPIRES_AT = "ottla-expires-at"
"""Milliseconds since the epoch, as decimal text."""
DIGITS_MAX = 19


def is_expired(headers: Sequence[Header], now_ms: int) -> bool:
    """Return whether a record's time has passed. A record with an invalid header never expires."""
    text = next((value for name, value in reversed(headers) if name == EXPIRES_AT), None)
    return text is not None and text.isdigit() and len(text) <= DIGITS_MAX and int(text) <= now_ms
