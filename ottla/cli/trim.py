"""`ottla topics trim`: deletes old records of a topic."""

from typing import Annotated, Any

import typer

from ottla.cli import common
from ottla.cli.records import Topic, milliseconds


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
        list[int] | None, typer.Option("--partition", "-p", help="Can be repeated. Default: all.")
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

        async with Admin(bootstrap) as admin:
            (found,) = await admin.topics([topic])
            chosen = partition or [each.partition for each in found.partitions]
            ends = await _ends(admin, topic, chosen, offset, before_ms)
            return [(each, await admin.delete_records(topic, each, ends[each])) for each in chosen]

    starts = common.ask(work())
    common.report(
        json,
        [{"topic": topic, "partition": each, "log_start_offset": start} for each, start in starts],
        *(f"{topic}-{each} now begins at offset {start}" for each, start in starts),
    )


async def _ends(admin: Any, topic: str, partitions: list[int], offset: str, before_ms: int | None) -> dict[int, int]:
    """Return the first offset to keep; -1 to delete all."""
    from ottla.client.offsets import OffsetSpec

    if before_ms is None:
        return dict.fromkeys(partitions, -1 if offset == "latest" else int(offset))
    # Get the end offsets first: records that arrive later are new, and are kept even if all others are old.
    ends = await admin.offsets({(topic, each): OffsetSpec.LATEST for each in partitions})
    found = await admin.offsets({(topic, each): before_ms for each in partitions})
    return {each: (found if found[topic, each].offset >= 0 else ends)[topic, each].offset for each in partitions}
