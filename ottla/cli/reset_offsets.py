"""`ottla groups reset-offsets`: shows a plan, and carries it out with --execute."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import typer

from ottla.cli import exits, params, reports, runner
from ottla.cli.groups import AllGroups, Groups, names, parse_topic_partitions, require_groups
from ottla.cli.terminal import echo, write_data
from ottla.cli.times import FORMATS, echo_time, time_ms
from ottla.client.admin import Admin
from ottla.client.maintenance.group_reset import ResetTarget, commit_reset, plan_reset, require_inactive
from ottla.client.offset_reset import Move, OffsetResetError, Scenario, duration_ms, exported, imported
from ottla.common.clock import wall_ms
from ottla.common.commands import command_line
from ottla.common.text_files import PLAN_BYTES_MAX, TextFileError, read_text
from ottla.common.wording import counted, listed
from ottla.retries.core.resets import ResetEffect

Topics = Annotated[
    list[str] | None,
    typer.Option("--topic", metavar="TOPIC[:0,1]", help="The topic, or some of its partitions. Can be repeated."),
]
AllTopics = Annotated[bool, typer.Option("--all-topics", help="All topics in which the group has offsets.")]
ToEarliest = Annotated[bool, typer.Option("--to-earliest", help="Reset to the oldest record.")]
ToLatest = Annotated[bool, typer.Option("--to-latest", help="Reset to the end of the log.")]
ToCurrent = Annotated[
    bool, typer.Option("--to-current", help="Reset to the committed offset, or to the end if there is none.")
]
ToOffset = Annotated[int | None, typer.Option(metavar="OFFSET", help="Reset to this offset.")]
ShiftBy = Annotated[
    int | None, typer.Option(metavar="N", help="Shift by this number of records; a negative number goes back.")
]
ToDatetime = Annotated[str, typer.Option(metavar="TIME", help=f"Reset to a time, {FORMATS}.")]
ByDuration = Annotated[str, typer.Option(metavar="PnDTnHnMnS", help="Reset to the current time minus this duration.")]
FromFile = Annotated[
    Path | None,
    typer.Option(
        metavar="CSV", help="Reset to the offsets in a file written by --export.", exists=True, dir_okay=False
    ),
]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Only show the plan (default).")]
Execute = Annotated[bool, typer.Option("--execute", help="Apply the plan.")]
Export = Annotated[bool, typer.Option("--export", help="Print the plan as CSV for --from-file.")]

REPLAY_NOTE = """The workers get every record from the new offsets on, in order.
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
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Change the committed offsets of groups without active members.

    For Consume, Pull and handlers, it says how many unfinished jobs are skipped, and how many finished ones repeat. A
    reset forwards repeats none. A share group gets new start offsets, and forgets which later records were
    acknowledged.

    Example: ottla groups reset-offsets billing --topic orders --to-datetime 2026-11-01T00:00:00 --execute
    """
    require_groups(group, all_groups)
    if dry_run and execute:
        raise typer.BadParameter("use only one of --dry-run and --execute")
    to_time_ms = time_ms(to_datetime, "--to-datetime") if to_datetime else None
    if to_time_ms is not None:
        echo_time("--to-datetime", to_time_ms)
    planned = runner.ask(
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
                to_time_ms=to_time_ms,
                by_duration=by_duration,
                from_file=from_file,
                execute=execute,
            ),
        )
    )
    several = len({move.group_id for move in planned}) > 1
    _show(planned, exported(planned, with_group=several, for_spreadsheets=True), export, json)
    if export or json:
        return
    for line in _effect_lines(planned):
        echo(line)
    if execute:
        return
    if any(move.effect and not move.metadata for move in planned):
        echo(REPLAY_NOTE, err=True)
    if not dry_run:
        echo("no offset was changed: add --execute to apply the plan", err=True)


def _effect_lines(planned: list[Move]) -> Iterator[str]:
    effects = defaultdict[str, list[ResetEffect]](list)
    for move in planned:
        if move.effect is not None:
            effects[move.group_id].append(move.effect)
    for group, parts in effects.items():
        skipped = counted(sum(part.skipped for part in parts), "unfinished job")
        repeated = counted(sum(part.repeated for part in parts), "finished job")
        if any(part.retries is None for part in parts):
            yield (
                f"Group {group} skips up to {skipped}, and repeats up to {repeated}. Its retries are not skipped, and "
                "their number is unknown: a retry log cannot be read."
            )
            continue
        retries = sum(part.retries or 0 for part in parts)
        end = f": `{command_line('ottla retries give-up {}', group)}` ends them" if retries else ""
        remain = counted(retries, "retry remains", "retries remain")
        yield f"Group {group} skips {skipped}, and repeats {repeated}. {remain}{end}."


class RequestedReset(NamedTuple):
    """The reset that the options describe."""

    groups: list[str] | None
    """None selects all groups."""
    topics: Mapping[str, list[int] | None]
    scenario: Any
    number: int
    """The offset, or the number of records to shift by."""
    time_ms: int
    """-1 unless the reset is by time."""
    file: str | None
    """The content of a CSV file."""
    execute: bool

    @classmethod
    def of(cls, **options: Any) -> RequestedReset:
        """Create it from the command's options. Exits with usage help for invalid ones."""
        to_offset, shift_by, from_file = options["to_offset"], options["shift_by"], options["from_file"]
        to_time_ms, by_duration = options["to_time_ms"], options["by_duration"]
        given = {
            Scenario.EARLIEST: options["to_earliest"],
            Scenario.LATEST: options["to_latest"],
            Scenario.CURRENT: options["to_current"],
            Scenario.OFFSET: to_offset is not None,
            Scenario.SHIFT: shift_by is not None,
            Scenario.TIME: (to_time_ms is not None) + bool(by_duration),
            Scenario.FILE: from_file is not None,
        }
        if sum(given.values()) != 1:
            raise typer.BadParameter(
                "use exactly one of --to-earliest, --to-latest, --to-current, --to-offset, --shift-by, --to-datetime, "
                "--by-duration and --from-file"
            )
        scenario = next(candidate for candidate, is_given in given.items() if is_given)
        if scenario is not Scenario.FILE and bool(options["topic"]) == options["all_topics"]:
            raise typer.BadParameter("name topics with --topic, or use --all-topics")
        return cls(
            options["group"] or None,
            parse_topic_partitions(options["topic"] or []),
            scenario,
            to_offset if to_offset is not None else shift_by or 0,
            _time_ago_ms(by_duration) if to_time_ms is None else to_time_ms,
            _read_plan(from_file) if from_file is not None else None,
            options["execute"],
        )


def _read_plan(file: Path) -> str:
    try:
        return read_text(file, bytes_max=PLAN_BYTES_MAX)
    except TextFileError as error:
        exits.fail(str(error))


def _time_ago_ms(by_duration: str) -> int:
    try:
        return wall_ms() - duration_ms(by_duration) if by_duration else -1
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--by-duration") from None


async def moves(bootstrap: str, request: RequestedReset) -> list[Any]:
    """Return the plan, and carry it out if requested. Raises ClientError for groups with members."""
    async with Admin(bootstrap) as admin:
        chosen = await names(admin, request.groups)
        files = {} if request.file is None else _offsets_of(chosen, request.file, are_named=bool(request.groups))
        planned: list[Any] = []
        for name in chosen:
            await require_inactive(admin, name)
            offsets = None if request.file is None else files.get(name, {})
            target = ResetTarget(request.scenario, request.topics, request.number, request.time_ms, offsets)
            planned += await plan_reset(admin, bootstrap, name, target)
        if request.execute:
            for name in chosen:
                await commit_reset(admin, name, [move for move in planned if move.group_id == name])
        return planned


def _offsets_of(groups: list[str], text: str, *, are_named: bool) -> Mapping[str, Any]:
    """Return the offsets in a file by group. Raises ClientError if it has none for a group that the user expects."""
    offsets = imported(text, groups)
    missing = [group for group in groups if group not in offsets]
    others = sorted(offsets.keys() - set(groups))
    if len(missing) == len(groups) or (missing and are_named):
        wanted = f"group {listed(missing)}" if are_named else "any existing group"
        found = f", but for {listed(others[:5])}: name the group of the file, or change its first column" * bool(others)
        raise OffsetResetError(f"the file has no offsets for {wanted}{found}")
    if others:
        echo(f"the lines of {counted(len(others), 'other group')} are left out: {listed(others[:5])}", err=True)
    return offsets


def _show(planned: list[Any], csv: str, export: bool, json: bool) -> None:
    if json:
        reports.print_json(
            [
                {
                    "group": move.group_id,
                    "topic": move.topic_partition.topic,
                    "partition": move.topic_partition.partition,
                    "before": move.before if move.before >= 0 else None,
                    "after": move.after,
                    "note": move.note,
                    **(move.effect._asdict() if move.effect else {}),
                }
                for move in planned
            ]
        )
    elif export:
        write_data(csv)
    else:
        reports.print_table(
            ["GROUP", "TOPIC", "PARTITION", "OLD-OFFSET", "NEW-OFFSET"],
            [
                (move.group_id, *move.topic_partition, move.before if move.before >= 0 else None, move.after)
                for move in planned
            ],
        )
        for move in planned:
            if move.note:
                echo(f"{move.topic_partition.topic}-{move.topic_partition.partition}: {move.note}", err=True)
