"""The header that says until when a record may be handled."""

from collections.abc import Sequence

from ottla.common.durations import Duration, DurationError
from ottla.records.record import Header
from ottla.retries.core.policy import delay_ms

EXPIRES_AT = "ottla-expires-at"
"""Milliseconds since the epoch, as decimal text."""
DIGITS_MAX = 19


def expiry_header(start_ms: int, ttl: Duration, what: str) -> Header:
    """Return the header of a record that lives for `ttl`. Raises DurationError. `what` names the parameter."""
    ttl_ms = delay_ms(ttl, what)
    if not ttl_ms:
        raise DurationError(f"{what}={ttl!r} is invalid: use at least 1 ms, or None for a record that never expires")
    return expiry_at(start_ms + ttl_ms)


def expiry_at(time_ms: int) -> Header:
    """Return the header of a record that expires at this time."""
    return EXPIRES_AT, b"%d" % time_ms


def expires_at_ms(headers: Sequence[Header]) -> int | None:
    """Return when a record expires. None means never, also for an invalid header."""
    text = next((value for name, value in reversed(headers) if name == EXPIRES_AT), None)
    return int(text) if text and text.isdigit() and len(text) <= DIGITS_MAX else None
