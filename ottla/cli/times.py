"""Reads the times that users give to Ottla's own commands. The imitations of Kafka's tools keep Kafka's rules.

A time can decide which records are deleted, so one text is one moment in all commands, and nothing is guessed. A number
is taken as milliseconds only within a range that excludes seconds, microseconds and dates such as 20261123120000.
"""

import re
from datetime import UTC, datetime

import typer

from ottla.cli.terminal import echo

FORMATS = "such as 2026-11-23T12:00:00 (local time unless it has a zone), or milliseconds since 1970"
PLAUSIBLE_MS = range(1_000_000_000_000, 4_102_444_800_001)
"""From September 2001 to 2100."""


def time_ms(text: str, option: str) -> int:
    """Parse a time, and return milliseconds since 1970. Exits with usage help that names the option."""
    if text.replace(".", "", 1).isdecimal():
        if text.isdecimal() and len(text) == len(str(PLAUSIBLE_MS[-1])) and int(text) in PLAUSIBLE_MS:
            return int(text)
        raise typer.BadParameter(
            f"{text!r} is not a plausible number of milliseconds since 1970, which has 13 digits: write a date as "
            "2026-11-23T12:00:00, and multiply seconds by 1000",
            param_hint=option,
        )
    if re.match(r"\d{4}-?\d\d-?\d\d[+-]", text):
        # Python accepts any character after the date, and would read the zone as the time of day.
        raise typer.BadParameter(
            f"{text!r} has a zone but no time of day: write it as 2026-11-23T00:00+01:00", param_hint=option
        )
    try:
        parsed_ms = round(datetime.fromisoformat(text).astimezone().timestamp() * 1000)
    except ValueError, OverflowError, OSError:
        raise typer.BadParameter(f"{text!r} is not a valid time: use one {FORMATS}", param_hint=option) from None
    if parsed_ms < 0:
        # In requests, negative times stand for the start or the end of a log.
        raise typer.BadParameter(f"{text!r} is before 1970: use a later time", param_hint=option)
    return parsed_ms


def local_time(wall_ms: int) -> str:
    """Return a time since 1970 in the local zone, as `time_ms` reads it."""
    return datetime.fromtimestamp(wall_ms / 1000, UTC).astimezone().isoformat(timespec="seconds")


def echo_time(option: str, understood_ms: int) -> None:
    """Say on standard error how an option was understood. Commands do so before they change something."""
    utc = datetime.fromtimestamp(understood_ms / 1000, UTC)
    local = utc.astimezone().isoformat(timespec="milliseconds" if understood_ms % 1000 else "seconds")
    echo(f"{option} means {local} ({utc:%Y-%m-%d %H:%M:%S} UTC)", err=True)
