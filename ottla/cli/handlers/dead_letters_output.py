"""Prints dead letters."""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec

from ottla.cli import reports
from ottla.cli.terminal import as_line
from ottla.client.json_records import plain
from ottla.common.wording import counted
from ottla.retries.core.dead_letter_index import DeadLetterEntry
from ottla.retries.core.dead_letter_records import DeadLetterRecord

HEX_MAX = 4096
"""How many bytes of a binary value are shown; --json shows all."""


def print_list(entries: Sequence[DeadLetterEntry], *, with_status: bool) -> None:
    """Print one line per dead letter."""
    columns = ["NUMBER", "DIED", "RECORD", "KEY", "ATTEMPTS", "EXCEPTION", "MESSAGE"]
    if with_status:
        columns.insert(1, "STATUS")
    rows = []
    for entry in entries:
        status = [entry.status.value] if with_status else []
        reason = entry.reason
        rows.append(
            [
                entry.number,
                *status,
                as_time(entry.died_ms),
                _place(entry),
                as_line(key_text(entry.key)),
                reason.attempts,
                as_line(reason.exception.rpartition(".")[2]) or "-",
                as_line(reason.message),
            ]
        )
    reports.print_table(columns, rows, "cut")


def format_entry(entry: DeadLetterEntry, dead_letter: DeadLetterRecord, shown_value: bytes | None) -> Iterator[str]:
    """Return the lines that describe a dead letter, with its value as stored or as decoded."""
    yield f"dead letter {entry.number}, {entry.status.value}"
    yield f"record     {_place(entry)}, key {as_line(key_text(entry.key))}, of {as_time(entry.origin.timestamp_ms)}"
    yield f"given up   {as_time(entry.died_ms)}; attempts: {entry.reason.attempts}"
    # There is no exception if a process crashed or an earlier record of the key failed.
    why = [entry.reason.exception, entry.reason.message]
    yield f"because    {as_line(': '.join(filter(None, why)))}"
    for name, value in dead_letter.headers:
        yield f"header     {as_line(name)}: {as_line(key_text(value))}"
    if dead_letter.reason.trace:
        yield f"\n{dead_letter.reason.trace.rstrip()}"
    yield f"\n{shown(shown_value)}"


def shown(value: bytes | None) -> str:
    """Format a value for display: JSON indented, text unchanged, other bytes as a hex dump."""
    if value is None:
        return "(no value: a tombstone)"
    try:
        text = value.decode()
    except UnicodeDecodeError:
        return _hexadecimal(value)
    try:
        return msgspec.json.format(text, indent=2)
    except msgspec.DecodeError, RecursionError:
        return (
            text if all(character.isprintable() or character.isspace() for character in text) else _hexadecimal(value)
        )


def facts(entry: DeadLetterEntry, dead_letter: DeadLetterRecord | None = None) -> dict[str, Any]:
    """Return a dead letter for JSON output."""
    fields = {
        "number": entry.number,
        "status": entry.status.value,
        "died_ms": entry.died_ms,
        "topic": entry.origin.topic,
        "partition": entry.origin.partition,
        "offset": entry.origin.offset,
        "timestamp_ms": entry.origin.timestamp_ms,
        "key": plain(entry.key),
        "attempts": entry.reason.attempts,
        "exception": entry.reason.exception,
        "message": entry.reason.message,
    }
    if dead_letter is not None:
        fields["trace"] = dead_letter.reason.trace
        fields["headers"] = [[name, plain(value)] for name, value in dead_letter.headers]
        fields["value"] = plain(dead_letter.value)
    return fields


def _place(entry: DeadLetterEntry) -> str:
    return f"{entry.origin.topic}-{entry.origin.partition}@{entry.origin.offset}"


def as_time(since_1970_ms: int) -> str:
    """Format a time in the local time zone. A record's timestamp may be beyond all dates; it then stays a number."""
    try:
        return f"{datetime.fromtimestamp(since_1970_ms // 1000, UTC).astimezone():%Y-%m-%dT%H:%M:%S}"
    except ValueError, OverflowError, OSError:
        return str(since_1970_ms)


def key_text(data: bytes | None) -> str:
    """Decode a key or a header."""
    return "-" if data is None else data.decode(errors="backslashreplace")


def _hexadecimal(value: bytes) -> str:
    lines = []
    for start in range(0, min(len(value), HEX_MAX), 16):
        row = value[start : start + 16]
        characters = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in row)
        lines.append(f"{start:08x}  {row.hex(' '):<47}  {characters}")
    if len(value) > HEX_MAX:
        lines.append(f"... {counted(len(value) - HEX_MAX, 'more byte')}; --json shows all")
    return "\n".join(lines)
