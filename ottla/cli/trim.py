"""`ottla topics trim`: deletes old records of a topic."""

from collections.abc import Mapping, Sequence
from typing import Annotated

import typer

from ottla.cli import exits, params, reports, runner
from ottla.cli.completion import Topic
from ottla.cli.terminal import echo
from ottla.cli.times import FORMATS, echo_time, time_ms
from ottla.client.admin import Admin
from ottla.client.maintenance.trimming import ALL, FINISHED, trim_topic, waiting_delays, waiting_retries
from ottla.common.clock import real_time
from ottla.common.commands import command_line
from ottla.common.wording import counted, human_size
from ottla.v1 import admin_pb2 as pb

UNPROTECTED = "Readers without a group, and groups that begin later or were deleted, do not keep any record."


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
    finished: Annotated[
        bool,
        typer.Option(
            "--finished",
            help="Delete only what all of the topic's groups have finished. This does not protect readers without a "
            "group, or groups that begin later or were deleted.",
        ),
    ] = False,
    partition: Annotated[
        list[int] | None, typer.Option("--partition", "-p", help="A partition to trim. Can be repeated. Default: all.")
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation in a terminal.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Permanently delete a topic's oldest records.

    Examples: ottla topics trim jobs --finished; ottla topics trim orders --timestamp 2026-11-23
    """
    if bool(offset) + bool(timestamp) + finished != 1:
        raise typer.BadParameter("use --offset, --timestamp or --finished")
    if offset and offset != "latest" and not (offset.isascii() and offset.isdigit()):
        raise typer.BadParameter(f"{offset!r} is neither latest nor a number", param_hint="--offset")
    before_ms = _past_time_ms(timestamp) if timestamp else None
    before_offset = int(offset) if offset.isdigit() else FINISHED if finished else ALL
    if finished:
        echo(UNPROTECTED, err=True)
    if exits.may_ask(yes=yes):
        limit = f"offset {offset}" if offset else "that time"
        records = "all records" if offset == "latest" else f"the records before {limit}"
        place = ", ".join(f"{topic}-{number}" for number in partition) if partition else f"every partition of {topic}"
        question = f"Permanently delete {'the finished records' if finished else records} in {place}?"
        exits.confirm(question, "nothing was deleted")

    async def work(admin: Admin) -> tuple[list[pb.RecordsDeleted], list[str]]:
        # Afterwards, the figures would include for a moment the retries that are only in memory, and so deleted.
        retries = await waiting_retries(admin, topic, partition or None)
        results = await trim_topic(admin, topic, partition or [], before_offset=before_offset, before_ms=before_ms)
        trimmed = [result.partition for result in results if not result.HasField("error")]
        return results, await _remaining_jobs(admin, topic, trimmed, retries) if trimmed else []

    results, remaining = runner.ask_admin(bootstrap, work)
    _report([result for result in results if not result.HasField("error")], remaining, json=json)
    if failed := [result for result in results if result.HasField("error")]:
        others = f" ({counted(len(failed) - 1, 'more partition')} failed, too)" if len(failed) > 1 else ""
        exits.fail(f"{failed[0].error.message}{others}")


def _report(results: Sequence[pb.RecordsDeleted], remaining: Sequence[str], *, json: bool) -> None:
    facts = [
        {
            "topic": result.topic,
            "partition": result.partition,
            "log_start_offset": result.log_start_offset,
            "freed_bytes": result.freed_bytes if result.HasField("freed_bytes") else None,
            "kept_because": result.kept_because,
        }
        for result in results
    ]
    lines = (
        f"{result.topic}-{result.partition} now begins at offset {result.log_start_offset}"
        + (f": {result.kept_because}" if result.kept_because else "")
        for result in results
    )
    reports.report(json, facts, *lines)
    if results and all(result.HasField("freed_bytes") for result in results):
        freed = human_size(sum(result.freed_bytes for result in results))
        echo(f"Within a minute, this frees {freed} in each copy of the topic.", err=True)
    for line in remaining:
        echo(line, err=True)


async def _remaining_jobs(
    admin: Admin, topic: str, partitions: Sequence[int], retries: Mapping[str, int | None]
) -> list[str]:
    """Say which jobs are stored elsewhere, so that they still run."""
    lines = []
    for group, count in retries.items():
        jobs = "an unknown number of jobs" if count is None else counted(count, "job")
        command = command_line("ottla retries list {}", group)
        lines.append(f"Group {group!r} keeps {jobs} in its retry log: `{command}` shows those that have failed.")
    if (delayed := await waiting_delays(admin, topic, partitions)) is None:
        lines.append("Delayed records that are not due yet stay. Their number is unknown.")
    elif delayed:
        lines.append(f"{counted(delayed, 'delayed record stays', 'delayed records stay')}, to be appended when due.")
    return lines


def _past_time_ms(text: str) -> int:
    before_ms = time_ms(text, "--timestamp")
    echo_time("--timestamp", before_ms)
    if before_ms > real_time.time_ns() // 1_000_000:
        raise typer.BadParameter(
            f"{text!r} is in the future: give an earlier time, or delete all records with --offset latest",
            param_hint="--timestamp",
        )
    return before_ms
