"""`ottla topics trim`: deletes old records of a topic."""

from typing import Annotated

import typer

from ottla.cli import common
from ottla.cli.completion import Topic
from ottla.cli.records import milliseconds


def trim(
    topic: Topic,
    offset: Annotated[
        str,
        typer.Option(
            "--offset", "-o", help="Delete the records before this offset. latest: delete all current records."
        ),
    ] = "",
    timestamp: Annotated[
        str,
        typer.Option(
            "--timestamp",
            "-t",
            help="Delete the records before this time, such as 2026-11-23T12:00:00 or milliseconds since 1970.",
        ),
    ] = "",
    partition: Annotated[
        list[int] | None, typer.Option("--partition", "-p", help="A partition to trim. Can be repeated. Default: all.")
    ] = None,
    bootstrap: common.Bootstrap = common.DEFAULT_BOOTSTRAP,
    json: common.Json = False,
) -> None:
    """Permanently delete a topic's oldest records.

    Examples: ottla topics trim orders --timestamp 2026-11-23; ottla topics trim orders -p 0 -o 1000
    """
    if bool(offset) == bool(timestamp):
        raise typer.BadParameter("use --offset or --timestamp")
    if offset and offset != "latest" and not offset.isdigit():
        raise typer.BadParameter(f"{offset!r} is neither latest nor a number", param_hint="--offset")
    before_ms = milliseconds(timestamp) if timestamp else None

    async def work() -> list[tuple[int, int]]:
        from ottla.client.admin import Admin
        from ottla.client.maintenance.trimming import trim_topic

        before_offset = int(offset) if offset.isdigit() else -1
        async with Admin(bootstrap) as admin:
            return await trim_topic(admin, topic, partition or [], before_offset=before_offset, before_ms=before_ms)

    starts = common.ask(work())
    common.report(
        json,
        [{"topic": topic, "partition": number, "log_start_offset": start} for number, start in starts],
        *(f"{topic}-{number} now begins at offset {start}" for number, start in starts),
    )
