"""Durations in the public API: a number of seconds, a timedelta, or text such as "5m"."""

import math
import re
from datetime import timedelta

from ottla.errors import ErrorCode, OttlaError

Duration = str | float | timedelta
"""Seconds as a number, a timedelta, or text with a unit: "200ms", "1.5s", "2m", "1h" or "7d"."""

_TEXT = re.compile(r"(\d+(?:\.\d+)?)(ms|s|m|h|d)", re.ASCII)
_UNITS_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


class DurationError(OttlaError, ValueError):
    """The value is not a duration."""

    code = ErrorCode.INVALID_CONFIG


def milliseconds(value: Duration, what: str) -> int:
    """Convert a duration to milliseconds.

    Raises DurationError for anything else, also for a negative or infinite duration. Its message names the parameter
    `what`.
    """
    duration_ms = _milliseconds(value)
    if duration_ms is None or not 0 <= duration_ms < math.inf:
        raise DurationError(
            f'{what}={value!r} is not a duration: use a number of seconds, a timedelta, or text such as "200ms", '
            '"1.5s", "2m", "1h" or "7d"'
        )
    return round(duration_ms)


def seconds(value: Duration, what: str) -> float:
    """Convert a duration to seconds. Raises DurationError, see `milliseconds`."""
    return milliseconds(value, what) / 1000


def _milliseconds(value: object) -> float | None:
    match value:
        case bool():
            return None
        case int() | float():
            return value * 1000
        case timedelta():
            return value / timedelta(milliseconds=1)
        case str():
            parts = _TEXT.fullmatch(value.strip())
            return None if parts is None else float(parts[1]) * _UNITS_MS[parts[2]]
    return None
