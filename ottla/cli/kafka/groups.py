"""`ottla kafka-consumer-groups`: lists, describes and deletes groups, and resets their offsets."""

import argparse
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import typer

from ottla.cli.groups import CONSUMER_TYPES, STATES, committed_partitions, parse_topic_partitions
from ottla.cli.kafka.options import IGNORED, one_of, perform, tool_parser
from ottla.cli.terminal import as_line, echo, write_data
from ottla.client.admin import Admin
from ottla.client.errors import BrokerError, ClientError, suppress_codes
from ottla.common.clock import wall_ms
from ottla.common.commands import command_line
from ottla.errors import ErrorCode

SCENARIOS = ("to-earliest", "to-latest", "to-current")


def kafka_consumer_groups(context: typer.Context) -> None:
    """List, describe and delete groups, and reset their offsets."""
    parser = tool_parser("kafka-consumer-groups", "List, describe and delete groups, and reset their offsets.")
    one_of(parser, "list", "describe", "delete", "reset-offsets", "delete-offsets")
    parser.add_argument("--group", action="append", default=[])
    parser.add_argument("--all-groups", action="store_true")
    parser.add_argument("--topic", action="append", default=[], metavar="TOPIC[:0,1]")
    for flag in ("all-topics", "members", "offsets", "verbose", "dry-run", "execute", "export"):
        parser.add_argument(f"--{flag}", action="store_true")
    parser.add_argument("--state", nargs="?", const="", default=None)
    parser.add_argument("--type", nargs="?", const="", default=None)
    parser.add_argument("--timeout", help=IGNORED)
    for flag in SCENARIOS:
        parser.add_argument(f"--{flag}", action="store_true")
    parser.add_argument("--to-offset", type=int)
    parser.add_argument("--shift-by", type=int)
    parser.add_argument("--to-datetime", default="")
    parser.add_argument("--by-duration", default="")
    parser.add_argument("--from-file", type=Path)
    args = parser.parse_args(context.args)
    for name, words, known in (("state", _words(args.state), STATES), ("type", _words(args.type), CONSUMER_TYPES)):
        if not {word.lower() for word in words} <= {word.lower() for word in known}:
            parser.error(f"Invalid {name} list '{getattr(args, name)}'. Valid {name}s are: {', '.join(known)}")
    if not args.list and not args.group and not args.all_groups:
        parser.error("--group or --all-groups is needed")
    if args.dry_run and args.execute:
        parser.error("use only one of --dry-run and --execute")
    if args.delete and args.topic:
        parser.error("--delete removes a group with its offsets in all topics; for one --topic, use --delete-offsets")
    work = _list if args.list else _describe if args.describe else _delete if args.delete else _delete_offsets
    if args.reset_offsets:
        try:
            request = _requested_reset(args)
        except typer.BadParameter as error:
            parser.error(f"{error.param_hint or '--reset-offsets'}: {error.message}")
        perform(args, lambda listeners: _reset(listeners, args, request))
    else:
        perform(args, lambda listeners: work(listeners, args))


async def _list(listeners: str, args: argparse.Namespace) -> int:
    async with Admin(listeners) as admin:
        groups = await admin.groups(_words(args.state), _words(args.type) or CONSUMER_TYPES)
    if args.state is None and args.type is None:
        for group in groups:
            echo(as_line(group.group_id))
        return 0
    heads = ["GROUP"] + ["TYPE"] * (args.type is not None) + ["STATE"] * (args.state is not None)
    _columns(
        heads,
        [
            [
                group.group_id,
                *([group.type.capitalize()] * (args.type is not None)),
                *([group.state] * (args.state is not None)),
            ]
            for group in groups
        ],
    )
    return 0


async def _consumer_groups(admin: Admin, named: Sequence[str]) -> list[str]:
    """Return the named groups, or all consumer groups. Raises ClientError for a share group."""
    for name in named:
        with suppress_codes(ErrorCode.GROUP_ID_NOT_FOUND):
            if (await admin.describe_group(name)).type not in CONSUMER_TYPES:
                raise ClientError(
                    f"Group {name} is not a consumer group: see `{command_line('ottla groups describe {}', name)}`."
                )
    return list(named) or [group.group_id for group in await admin.groups(types=CONSUMER_TYPES)]


async def _describe(listeners: str, args: argparse.Namespace) -> int:
    from ottla.client.group_survey import survey

    code = 0
    async with Admin(listeners) as admin:
        for name in await _consumer_groups(admin, args.group):
            try:
                facts = await survey(admin, name, wall_ms())
            except BrokerError as error:
                if error.code != ErrorCode.GROUP_ID_NOT_FOUND:
                    raise
                echo(f"Error: Consumer group '{as_line(name)}' does not exist.", err=True)
                code = 1
                continue
            if not facts.members:
                echo(f"\nConsumer group '{as_line(name)}' has no active members.", err=True)
            _show(facts, args)
    return code


def _show(facts: Any, args: argparse.Namespace) -> None:
    echo("")
    if args.state is not None:
        _columns(
            ("GROUP", "COORDINATOR (ID)", "ASSIGNMENT-STRATEGY", "STATE", "#MEMBERS"),
            [(facts.group_id, f"({facts.coordinator})", facts.assignor or "-", facts.state, len(facts.members))],
        )
    elif args.members:
        _columns(
            ("GROUP", "CONSUMER-ID", "HOST", "CLIENT-ID", "#PARTITIONS"),
            [
                (facts.group_id, member.member_id, member.host, member.client_id, len(member.partitions))
                for member in facts.members
            ],
        )
    else:
        _columns(
            (
                "GROUP",
                "TOPIC",
                "PARTITION",
                "CURRENT-OFFSET",
                "LOG-END-OFFSET",
                "LAG",
                "CONSUMER-ID",
                "HOST",
                "CLIENT-ID",
            ),
            [
                (
                    facts.group_id,
                    *partition.topic_partition,
                    partition.committed if partition.committed >= 0 else "-",
                    partition.end if partition.end >= 0 else "-",
                    "-" if partition.offset_lag is None else partition.offset_lag,
                    *(
                        (partition.member.member_id, partition.member.host, partition.member.client_id)
                        if partition.member
                        else ("-", "-", "-")
                    ),
                )
                for partition in facts.partitions
            ],
        )


def _columns(heads: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    lines = [list(heads), *([as_line(str(cell)) for cell in row] for row in rows)]
    widths = [
        max(10 if head == "PARTITION" else 15, *(len(line[column]) for line in lines))
        for column, head in enumerate(heads)
    ]
    widths[-1] = 0
    for line in lines:
        echo(" ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)))


async def _delete(listeners: str, args: argparse.Namespace) -> int:
    failed: list[str] = []
    done: list[str] = []
    async with Admin(listeners) as admin:
        for name in args.group or await _consumer_groups(admin, ()):
            try:
                await admin.delete_group(name)
                done.append(f"'{as_line(name)}'")
            except BrokerError as error:
                failed.append(as_line(f"* Group '{name}' could not be deleted due to: {error}"))
    if failed:
        echo("\n".join(["Error: Deletion of some consumer groups failed:", *failed]), err=True)
    if done:
        echo(f"Deletion of requested consumer groups ({', '.join(done)}) was successful.")
    return bool(failed)


async def _delete_offsets(listeners: str, args: argparse.Namespace) -> int:
    selected = parse_topic_partitions(args.topic)
    async with Admin(listeners) as admin:
        await _consumer_groups(admin, args.group)
        partitions = await committed_partitions(admin, args.group[0], selected)
        outcome = await admin.delete_group_offsets(args.group[0], partitions)
    _columns(
        ("TOPIC", "PARTITION", "STATUS"),
        [
            (*topic_partition, f"Error: {error}" if error else "Successful")
            for topic_partition, error in outcome.items()
        ],
    )
    return any(outcome.values())


async def _reset_consumer_groups(listeners: str, request: Any) -> list[Any]:
    from ottla.cli.reset_offsets import moves

    async with Admin(listeners) as admin:
        groups = await _consumer_groups(admin, request.groups or ())
    return await moves(listeners, request._replace(groups=groups)) if groups else []


async def _reset(listeners: str, args: argparse.Namespace, request: Any) -> None:
    moves = await _reset_consumer_groups(listeners, request)
    if args.export:
        from ottla.client.offset_reset import exported

        several = len({move.group_id for move in moves}) > 1
        write_data(exported(moves, with_group=several))
        return
    if not args.execute and not args.dry_run:
        echo("WARN: No action will be performed as the --execute option is missing.", err=True)
    echo("")
    _columns(
        ("GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"),
        [(move.group_id, *move.topic_partition, move.after) for move in moves],
    )


def _requested_reset(args: argparse.Namespace) -> Any:
    from ottla.cli.reset_offsets import RequestedReset
    from ottla.client.offset_reset import datetime_ms

    try:
        to_time_ms = datetime_ms(args.to_datetime) if args.to_datetime else None
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--to-datetime") from None
    return RequestedReset.of(**vars(args), to_time_ms=to_time_ms)


def _words(text: str | None) -> list[str]:
    return [word.strip() for word in (text or "").split(",") if word.strip()]
