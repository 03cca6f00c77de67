"""`ottla topics trim`: deletes old records of a topic."""

import sys
from typing import Annotated

import typer

from ottla.cli import exits, params, reports, runner
from ottla.cli.completion import Topic
from ottla.cli.times import FORMATS, echo_time, time_ms
from ottla.client.admin import Admin
from ottla.client.maintenance.trimming import trim_topic
from ottla.common.clock import real_time


def trim(
    topic: Topic,
    offset: Annotated[
        str,
        typer.Option(
            "--offset", "-o", help="Delete the records before this offset. latest: delete all current records."
        ),
    ] = "",
    timestamp: Annotated[
        str, typer.Option("--timestamp", "-t", help=f"Delete the records before a time, {FORMATS}.")
    ] = "",
    partition: Annotated[
        list[int] | None, typer.Option("--partition", "-p", help="A partition to trim. Can be repeated. Default: all.")
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation in a terminal.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Permanently delete a topic's oldest records.

    Examples: ottla topics trim orders --timestamp 2026-11-23; ottla topics trim orders -p 0 -o 1000
    """
    if bool(offset) == bool(timestamp):
        raise typer.BadParameter("use --offset or --timestamp")
    if offset and offset != "latest" and not offset.isdigit():
        raise typer.BadParameter(f"{offset!r} is neither latest nor a number", param_hint="--offset")
    before_ms = _past_time_ms(timestamp) if timestamp else None
    if not yes and sys.stdin.isatty():
        limit = f"offset {offset}" if offset else "that time"
        records = "all records" if offset == "latest" else f"the records before {limit}"
        place = ", ".join(f"{topic}-{number}" for number in partition) if partition else f"every partition of {topic}"
        if not typer.confirm(f"Permanently delete {records} in {place}?", err=True):
            exits.fail("nothing was deleted")

    async def work(admin: Admin) -> list[tuple[int, int]]:
        before_offset = int(offset) if offset.isdigit() else -1
        return await trim_topic(admin, topic, partition or [], before_offset=before_offset, before_ms=before_ms)

    starts = runner.ask_admin(bootstrap, work)
    reports.report(
        json,
        [{"topic": topic, "partition": number, "log_start_offset": start} for number, start in starts],
        *(f"{topic}-{number} now begins at offset {start}" for number, start in starts),
    )


def _past_time_ms(text: str) -> int:
    before_ms = time_ms(text, "--timestamp")
    echo_time("--timestamp", before_ms)
    if before_ms > real_time.time_ns() // 1_000_000:
        raise typer.BadParameter(
            f"{text!r} is in the future: give an earlier time, or delete all records with --offset latest",
            param_hint="--timestamp",
        )
    return before_ms
