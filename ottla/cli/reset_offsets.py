"""`ottla groups reset-offsets`: shows a plan, and carries it out with --execute."""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import typer

from ottla.cli import common
from ottla.cli.groups import AllGroups, Groups, names, need_groups, now_ms, topics_wanted
from ottla.cli.terminal import echo, write_data

Topics = Annotated[
    list[str] | None,
    typer.Option("--topic", metavar="TOPIC[:0,1]", help="The topic, or some of its partitions. Can be repeated."),
]
AllTopics = Annotated[bool, typer.Option("--all-topics", help="All topics with offsets of the group.")]
ToEarliest = Annotated[bool, typer.Option("--to-earliest", help="To the first record.")]
ToLatest = Annotated[bool, typer.Option("--to-latest", help="To the end.")]
ToCurrent = Annotated[
    bool, typer.Option("--to-current", help="To the committed offset, or to the end if there is none.")
]
ToOffset = Annotated[int | None, typer.Option(metavar="OFFSET", help="To this offset.")]
ShiftBy = Annotated[int | None, typer.Option(metavar="N", help="By a number of records; a negative number goes back.")]
ToDatetime = Annotated[
    str, typer.Option(metavar="YYYY-MM-DDTHH:MM:SS", help="To a time, in UTC unless it has a time zone.")
]
ByDuration = Annotated[str, typer.Option(metavar="PnDTnHnMnS", help="To a time this long ago.")]
FromFile = Annotated[
    Path | None,
    typer.Option(
        metavar="CSV", help="To the offsets in a file that --export has written.", exists=True, dir_okay=False
    ),
]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Only show the plan (default).")]
Execute = Annotated[bool, typer.Option("--execute", help="Apply the plan.")]
Export = Annotated[bool, typer.Option("--export", help="Print the plan as CSV for --from-file.")]

HANDLERS_NOTE = """The handlers get every record from the new offsets on, in order.
- Pending retries from there on start again with their first attempt; earlier ones keep waiting.
- Dead letters stay. If the replay handles the record of one, discard it, or a redrive handles it again.
- An inbox still skips the messages that it has seen."""


def reset_offsets(
    group: Groups = None,
    all_groups: AllGroups = False,
    topic: Topics = None,
    all_topics: AllTopics = False,
    to_earliest: ToEarliest = False,
    to_latest: ToLatest = False,
    to_current: ToCurrent = False,
    to_offset: ToOffset = None,
    shift_by: ShiftBy = None,
    to_datetime: ToDatetime = "",
    by_duration: ByDuration = "",
    from_file: FromFile = None,
    dry_run: DryRun = False,
    execute: Execute = False,
    export: Export = False,
    bootstrap: common.Bootstrap = common.DEFAULT_BOOTSTRAP,
    json: common.Json = False,
) -> None:
    """Change the committed offsets of groups without active members.

    Example: ottla groups reset-offsets billing --topic orders --to-datetime 2026-11-01T00:00:00 --execute
    """
    from ottla.client.offset_reset import exported

    need_groups(group, all_groups)
    if dry_run and execute:
        raise typer.BadParameter("use only one of --dry-run and --execute")
    found = common.ask(
        moves(
            bootstrap,
            RequestedReset.of(
                group=group,
                topic=topic,
                all_topics=all_topics,
                to_earliest=to_earliest,
                to_latest=to_latest,
                to_current=to_current,
                to_offset=to_offset,
                shift_by=shift_by,
                to_datetime=to_datetime,
                by_duration=by_duration,
                from_file=from_file,
                execute=execute,
            ),
        )
    )
    several = len({each.group_id for each in found}) > 1
    _show(found, exported(found, with_group=several), export, json)
    if not execute and not export and not json and common.ask(_has_handlers(bootstrap, found)):
        echo(HANDLERS_NOTE, err=True)
    if not execute and not dry_run and not export and not json:
        echo("no offset was changed: add --execute to apply the plan", err=True)


async def _has_handlers(bootstrap: str, planned: list[Any]) -> bool:
    """Return whether a group has a retry log for one of the topics that are reset."""
    from ottla.client.admin import Admin
    from ottla.retries.topic_names import retry_log

    async with Admin(bootstrap) as admin:
        topics = {topic.name for topic in await admin.topics()}
    return any(retry_log(move.group_id, move.where.topic) in topics for move in planned)


class RequestedReset(NamedTuple):
    """The requested reset. groups None: all groups. time_ms -1: not by time. file: the content of a CSV file."""

    groups: list[str] | None
    topics: Mapping[str, list[int] | None]
    scenario: Any
    number: int
    time_ms: int
    file: str | None
    execute: bool

    @classmethod
    def of(cls, **asked: Any) -> "RequestedReset":
        """Create it from the command's options. Exits with usage help for invalid ones."""
        from ottla.client.offset_reset import Scenario

        to_offset, shift_by, from_file = asked["to_offset"], asked["shift_by"], asked["from_file"]
        to_datetime, by_duration = asked["to_datetime"], asked["by_duration"]
        given = {
            Scenario.EARLIEST: asked["to_earliest"],
            Scenario.LATEST: asked["to_latest"],
            Scenario.CURRENT: asked["to_current"],
            Scenario.OFFSET: to_offset is not None,
            Scenario.SHIFT: shift_by is not None,
            Scenario.TIME: bool(to_datetime) + bool(by_duration),
            Scenario.FILE: from_file is not None,
        }
        if sum(given.values()) != 1:
            raise typer.BadParameter(
                "use exactly one of --to-earliest, --to-latest, --to-current, --to-offset, --shift-by, --to-datetime, "
                "--by-duration and --from-file"
            )
        scenario = next(each for each, wanted in given.items() if wanted)
        if scenario is not Scenario.FILE and bool(asked["topic"]) == asked["all_topics"]:
            raise typer.BadParameter("name topics with --topic, or use --all-topics")
        return cls(
            asked["group"] or None,
            topics_wanted(asked["topic"] or []),
            scenario,
            to_offset if to_offset is not None else shift_by or 0,
            _time_ms(to_datetime, by_duration),
            from_file.read_text(encoding="utf-8-sig") if from_file is not None else None,
            asked["execute"],
        )


def _time_ms(to_datetime: str, by_duration: str) -> int:
    from ottla.client.offset_reset import datetime_ms, duration_ms

    try:
        if to_datetime:
            return datetime_ms(to_datetime)
        return now_ms() - duration_ms(by_duration) if by_duration else -1
    except ValueError as error:
        hint = "--to-datetime" if to_datetime else "--by-duration"
        raise typer.BadParameter(str(error), param_hint=hint) from None


async def moves(bootstrap: str, asked: RequestedReset) -> list[Any]:
    """Return the plan, and carry it out if requested. Raises ClientError for groups with members."""
    from ottla.client.admin import Admin
    from ottla.client.maintenance.group_reset import ResetTarget, plan_reset, require_inactive
    from ottla.client.offset_reset import imported

    async with Admin(bootstrap) as admin:
        chosen = await names(admin, asked.groups)
        files = imported(asked.file, chosen) if asked.file is not None else {}
        found: list[Any] = []
        for name in chosen:
            await require_inactive(admin, name)
            offsets = None if asked.file is None else files.get(name, {})
            target = ResetTarget(asked.scenario, asked.topics, asked.number, asked.time_ms, offsets)
            found += await plan_reset(admin, name, target)
        for name in chosen if asked.execute else ():
            after = {each.where: each.after for each in found if each.group_id == name}
            if after:
                await admin.alter_group_offsets(name, after)
        return found


def _show(found: list[Any], csv: str, export: bool, json: bool) -> None:
    if json:
        common.print_json(
            [
                {
                    "group": each.group_id,
                    "topic": each.where.topic,
                    "partition": each.where.partition,
                    "before": each.before if each.before >= 0 else None,
                    "after": each.after,
                    "note": each.note,
                }
                for each in found
            ]
        )
    elif export:
        write_data(csv)
    else:
        common.print_table(
            ["GROUP", "TOPIC", "PARTITION", "OLD-OFFSET", "NEW-OFFSET"],
            [(each.group_id, *each.where, each.before if each.before >= 0 else None, each.after) for each in found],
        )
        for each in found:
            if each.note:
                echo(f"{each.where.topic}-{each.where.partition}: {each.note}", err=True)
