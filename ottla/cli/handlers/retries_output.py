"""Prints records that wait for a retry."""

from collections.abc import Iterator, Sequence
from typing import Any

from ottla.cli import reports
from ottla.cli.handlers.dead_letters_output import as_time, key_text, shown
from ottla.cli.terminal import as_line, echo
from ottla.client.json_records import plain
from ottla.common.commands import command_line
from ottla.dead_letters.pending_retries import PendingRetry
from ottla.records.record import Record
from ottla.retries.core.attempts import OUTAGE
from ottla.retries.core.key_scheduler import NEVER_MS


def print_list(group: str, retries: Sequence[PendingRetry], now_ms: int) -> None:
    """Print one line per key, and a summary."""
    reports.print_table(
        ["NUMBER", "PARTITION", "KEY", "ATTEMPTS", "NEXT", "STATE", "BEHIND", "REASON"],
        [
            (
                retry.offset,
                _partition(retry),
                as_line(key_text(retry.key)),
                retry.tries.shown,
                _next(retry, now_ms),
                retry.state,
                retry.behind,
                as_line(retry.tries.reason) or "-",
            )
            for retry in retries
        ],
        "cut",
    )
    if any(retry.state == OUTAGE for retry in retries):
        echo(
            "Many keys fail in a row. This is treated as an outage: one record at a time is tried, and attempts do not "
            f"count; `{command_line('ottla retries give-up {}', group)}` makes the records dead letters."
        )


def format_retry(retry: PendingRetry, record: Record, now_ms: int) -> Iterator[str]:
    """Return the lines that describe a waiting record."""
    yield f"record     {_partition(retry)}@{retry.offset}, key {as_line(key_text(retry.key))}"
    yield f"state      {retry.state}, next attempt {_next(retry, now_ms)}; later records of its key: {retry.behind}"
    if retry.tries.failed_ms >= 0:
        yield f"attempts   {retry.tries.shown}, the first failure at {as_time(retry.tries.failed_ms)}"
        yield f"because    {as_line(retry.tries.reason) or '-'}"
    for name, value in record.headers:
        yield f"header     {as_line(name)}: {as_line(key_text(value))}"
    yield f"\n{shown(record.value)}"


def facts(retry: PendingRetry, record: Record | None = None) -> dict[str, Any]:
    """Return a waiting record for JSON output."""
    tries = retry.tries
    fields = {
        "number": retry.offset,
        "topic": retry.topic_partition.topic,
        "partition": retry.topic_partition.partition,
        "offset": retry.offset,
        "key": plain(retry.key),
        "attempts": tries.shown,
        "due_ms": retry.due_ms,
        "failed_ms": tries.failed_ms if tries.failed_ms >= 0 else None,
        "state": retry.state,
        "reason": tries.reason,
        "behind": retry.behind,
    }
    if record is not None:
        fields["headers"] = [[name, plain(value)] for name, value in record.headers]
        fields["value"] = plain(record.value)
    return fields


def _partition(retry: PendingRetry) -> str:
    return f"{retry.topic_partition.topic}-{retry.topic_partition.partition}"


def _next(retry: PendingRetry, now_ms: int) -> str:
    left_s = (retry.tries.due_ms - now_ms + 999) // 1000
    if retry.tries.due_ms >= NEVER_MS:
        return "never"
    for size, unit in ((3600, "h"), (60, "min")):
        if left_s >= 2 * size:
            return f"in {left_s // size} {unit}"
    return f"in {left_s} s" if left_s > 0 else "now"
