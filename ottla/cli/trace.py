"""`ottla topics trace`: shows the latest records of a key, and their state in each group."""

from typing import Annotated, Any

import typer

from ottla.cli import params, reports, runner
from ottla.cli.completion import Topic, group_names
from ottla.cli.handlers.dead_letters_output import as_time, key_text
from ottla.cli.terminal import as_line, echo
from ottla.client.json_records import as_fields, plain, scheduled_fields
from ottla.client.key_trace.log_reading import OUT_OF_BYTES
from ottla.client.key_trace.results import JobStatus, KeyTrace
from ottla.client.key_trace.tracer import RECORDS, RECORDS_MAX, SCAN_BYTES
from ottla.client.maintenance.scheduled_counts import list_command
from ottla.v1.messaging_pb2 import ScheduledRecord

VALUE_CHARACTERS, FAILURE_CHARACTERS = 60, 200
"""How much is printed. --json has all of it."""


def trace(
    topic: Topic,
    key: Annotated[str, typer.Argument(metavar="KEY")],
    key_format: params.KeyFormatOption = params.KeyFormat.TEXT,
    group: Annotated[
        list[str] | None,
        typer.Option(
            "--group", "-g", help="A group to ask. Can be repeated. Default: all.", autocompletion=group_names
        ),
    ] = None,
    partition: Annotated[
        int | None, typer.Option("--partition", "-p", min=0, help="Search only this partition.")
    ] = None,
    before_offset: Annotated[
        int | None, typer.Option(min=0, help="With --partition: search only the records before this offset.")
    ] = None,
    max_records: Annotated[int, typer.Option(min=1, max=RECORDS_MAX, help="How many records to show.")] = RECORDS,
    scan_mib: Annotated[
        int,
        typer.Option(
            min=1,
            max=1 << 20,
            help="The scan limit: how many MiB to read from the end of the topic. Each retry log and dead-letter "
            "topic gets a quarter of that.",
        ),
    ] = SCAN_BYTES >> 20,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show a key's latest records, their state in each group, and its scheduled records.

    A record is ready, behind another one of its key, in-progress, waiting for a retry, dead, finished, or unknown.

    Example: ottla topics trace orders 4711
    """
    if before_offset is not None and partition is None:
        raise typer.BadParameter(
            f"each partition has its own offset {before_offset}: add --partition", param_hint="--before-offset"
        )
    key_bytes = params.key_bytes(key, key_format)
    traced = runner.ask_admin(
        bootstrap,
        lambda admin: admin.trace_key(
            topic,
            key_bytes,
            groups=group or (),
            partition=partition,
            before_offset=before_offset,
            max_records=max_records,
            scan_bytes=scan_mib << 20,
        ),
    )
    if json:
        reports.print_json(as_json(traced))
    else:
        print_trace(traced)


def as_json(traced: KeyTrace) -> dict[str, Any]:
    """Return a trace for JSON output. Its records have the fields of `ottla consume --json`."""
    return {
        "topic": traced.topic,
        "key": plain(traced.key),
        "records": [
            as_fields(record) | {"groups": [{"group": name, **status._asdict()} for name, status in groups.items()]}
            for record, groups in traced.records
        ],
        "older_records": traced.older_records,
        "unsearched": [part._asdict() for part in traced.unsearched],
        "unknown_groups": [each._asdict() for each in traced.unknown_groups],
        "scheduled": None if traced.scheduled is None else [scheduled_fields(each) for each in traced.scheduled],
        "more_scheduled": traced.more_scheduled,
        "scheduled_unknown_because": traced.scheduled_unknown_because,
    }


def print_trace(traced: KeyTrace) -> None:
    """Print the records, their states by group, the scheduled records, and what is left out."""
    if not traced.records:
        where = "the searched part of " * bool(traced.unsearched) + traced.topic
        echo(as_line(f"No record with the key {key_text(traced.key)} was found in {where}."))
    else:
        records = [
            (each.partition, each.offset, as_time(each.timestamp_ms), _cut(key_text(each.value), VALUE_CHARACTERS))
            for each, _ in traced.records
        ]
        reports.print_table(["PARTITION", "OFFSET", "TIME", "VALUE"], records)
    if states := [
        (name, record.partition, record.offset, groups[name].state, _explanation(groups[name]))
        for name in (traced.records[0].groups if traced.records else ())
        for record, groups in traced.records
    ]:
        echo()
        reports.print_table(["GROUP", "PARTITION", "OFFSET", "STATE", "DETAIL"], states)
    if traced.scheduled:
        echo()
        columns = ["SCHEDULED FOR", "NAME", "REPEATS", "VALUE", "HELD BACK BECAUSE"]
        reports.print_table(columns, [_scheduled_row(each) for each in traced.scheduled])
    notes = traced.notes()
    if any(part.reason == OUT_OF_BYTES for part in traced.unsearched):
        notes.append("To search further, raise --scan-mib, or use --partition and --before-offset.")
    if traced.more_scheduled:
        notes.append(f"`{list_command(traced.topic)}` with --key and --limit shows them.")
    if notes and (traced.records or traced.scheduled):
        echo()
    for note in notes:
        echo(as_line(note))


def _scheduled_row(scheduled: ScheduledRecord) -> list[str | None]:
    record = scheduled.record
    value = _cut(key_text(record.value if record.HasField("value") else None), VALUE_CHARACTERS)
    return [
        as_time(scheduled.deliver_at.ToMilliseconds()),
        scheduled.name or None,
        f"{scheduled.cron} {scheduled.time_zone}" if scheduled.cron else None,
        value if scheduled.HasField("record") else "(too large)",
        scheduled.held_because or None,
    ]


def _explanation(status: JobStatus) -> str | None:
    failure = _cut(": ".join(filter(None, (status.failure_name, status.failure_message))), FAILURE_CHARACTERS)
    return "; ".join(filter(None, (status.detail, failure and f"last failure: {failure}"))) or None


def _cut(text: str, characters: int) -> str:
    return text if len(text) <= characters else f"{text[: characters - 1]}…"
