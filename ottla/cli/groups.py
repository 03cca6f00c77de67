"""`ottla groups`: shows consumer groups and share groups with their lag, and changes their offsets and settings."""

import asyncio
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Annotated, Any

import typer

from ottla.cli import params, reports, runner, waits
from ottla.cli.completion import Group, group_names
from ottla.cli.configs import Set, Unset, show_or_change
from ottla.cli.group_controls import pause_as_json
from ottla.cli.idle_groups import confirmed_groups
from ottla.cli.terminal import as_line, echo
from ottla.client.admin import Admin
from ottla.client.errors import BrokerError, ClientError
from ottla.common.clock import wall_ms
from ottla.common.wording import human_duration
from ottla.v1 import admin_pb2, groups_pb2

app = typer.Typer(no_args_is_help=True, help="Show groups, change their offsets, and pause or purge their jobs.")

Groups = Annotated[
    list[str] | None, typer.Argument(metavar="GROUP", help="Or use --all-groups.", autocompletion=group_names)
]
AllGroups = Annotated[bool, typer.Option("--all-groups", help="All groups.")]
STABLE = "Stable"
STATES = ("Empty", "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling", "Stable", "Dead")
CONSUMER_TYPES = ("classic", "consumer")
TYPES = (*CONSUMER_TYPES, "share")


@app.command(name="list")
def list_(
    state: Annotated[
        str, typer.Option(metavar="STATE[,STATE]", help="Only groups in these states, such as stable,empty.")
    ] = "",
    type_: Annotated[
        str, typer.Option("--type", metavar="TYPE[,TYPE]", help="Only groups of these types: classic, consumer, share.")
    ] = "",
    verbose: Annotated[bool, typer.Option(help="Also show type, state, protocol and waiting retries.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """List the names of all groups.

    Example: ottla groups list --state empty
    """
    states, types = words_of("--state", state, STATES), words_of("--type", type_, TYPES)

    detailed = json or verbose or bool(state or type_)

    async def work(admin: Admin) -> list[Any]:
        groups = await admin.groups(states, types)
        return [
            (listed, await _retries(admin, listed) if detailed and listed.type in CONSUMER_TYPES else 0)
            for listed in groups
        ]

    listings = runner.ask_admin(bootstrap, work)
    if json:
        reports.print_json(
            [
                {
                    "group": listed.group_id,
                    "type": listed.type,
                    "state": listed.state,
                    "protocol_type": listed.protocol_type,
                    "retries": retries,
                    "pause": pause_as_json(listed.pause) if listed.HasField("pause") else None,
                }
                for listed, retries in listings
            ]
        )
    elif detailed:
        reports.print_table(
            ["GROUP", "TYPE", "STATE", "PROTOCOL", "RETRIES"],
            [
                (
                    listed.group_id,
                    listed.type,
                    listed.state,
                    listed.protocol_type or "-",
                    "unknown" if retries is None else retries,
                )
                for listed, retries in listings
            ],
        )
        _print_pauses([listed for listed, _ in listings])
    else:
        for listed, _ in listings:
            echo(as_line(listed.group_id))


def _print_pauses(groups: Sequence[groups_pb2.ListedGroup]) -> None:
    """Name the paused groups below the table, whose columns scripts parse."""
    for listed in groups:
        if listed.HasField("pause"):
            ago = human_duration(max(wall_ms() - listed.pause.since_ms, 0))
            echo(as_line(f"{listed.group_id}: paused by {listed.pause.principal} {ago} ago"))


async def _retries(admin: Admin, listed: groups_pb2.ListedGroup) -> int | None:
    """Return how many jobs of a group wait for a retry, or None if that is unknown."""
    from ottla.client.group_survey import is_queue

    group = listed.group_id
    if not await is_queue(admin, group, await admin.group_offsets(group), has_members=listed.state != "Empty"):
        return 0
    figures = (await admin.describe_queue(group)).figures
    return figures.retries if figures.HasField("retries") else None


@app.command()
def describe(
    group: Groups = None,
    all_groups: AllGroups = False,
    offsets: Annotated[bool, typer.Option("--offsets", help="Show offsets and lag (default).")] = False,
    members: Annotated[bool, typer.Option("--members", help="Show members instead of offsets.")] = False,
    state: Annotated[
        bool, typer.Option("--state", help="Show state, coordinator and assignor instead of offsets.")
    ] = False,
    verbose: Annotated[
        bool, typer.Option(help="Also show each member's partitions, and the epoch and time of each offset.")
    ] = False,
    sample_s: Annotated[
        float,
        typer.Option(
            help="How many seconds to wait between two measurements of a lagging group. Use 0 to measure once."
        ),
    ] = 1.0,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show offsets, lag and members of groups, and why a group is not making progress.

    For Consume, Pull and handlers, it also counts the jobs, and lists the oldest of those in progress.

    Example: ottla groups describe billing
    """
    from ottla.cli.groups_output import as_json, print_group
    from ottla.client.group_diagnosis import diagnose
    from ottla.client.group_survey import survey
    from ottla.client.maintenance.scheduled_counts import scheduled_counts

    require_groups(group, all_groups)
    if sum((offsets, members, state)) > 1:
        raise typer.BadParameter("use only one of --offsets, --members and --state")

    async def work(admin: Admin) -> list[Any]:
        first = [await survey(admin, name, wall_ms()) for name in await names(admin, group)]
        lagging = [
            facts for facts in first if facts.state == STABLE and any(each.is_waited_for for each in facts.partitions)
        ]
        if not lagging or sample_s <= 0:
            return [(facts, diagnose(facts)) for facts in first]
        await asyncio.sleep(sample_s)
        diagnoses = []
        for facts in first:
            if facts not in lagging:
                diagnoses.append((facts, diagnose(facts)))
                continue
            again = await survey(admin, facts.group_id, wall_ms())
            diagnoses.append((again, diagnose(again, facts)))
        return diagnoses

    diagnoses = runner.ask_admin(bootstrap, work)
    topics = {facts.group_id: [each.topic_partition.topic for each in facts.partitions] for facts, _ in diagnoses}
    counts = runner.ask_admin(bootstrap, lambda admin: scheduled_counts(admin, list(chain(*topics.values()))))
    scheduled = {name: counts.only(read) for name, read in topics.items()}
    if json:
        reports.print_json(
            [as_json(facts, why) | {"scheduled": scheduled[facts.group_id].total} for facts, why in diagnoses]
        )
        return
    part = "members" if members else "state" if state else "offsets"
    for facts, why in diagnoses:
        print_group(facts, [*why, *scheduled[facts.group_id].sentences()], part, verbose=verbose)


@app.command()
def delete(
    group: Groups = None,
    all_groups: AllGroups = False,
    prefix: Annotated[
        str | None, typer.Option(metavar="TEXT", help="The groups without members whose names begin with this.")
    ] = None,
    idle_for: Annotated[
        str | None,
        typer.Option(
            metavar="DURATION", help="The consumer groups without members whose last commit is this old, such as 30d."
        ),
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="With --prefix or --idle-for: delete without asking.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Delete groups that have no members, along with their offsets and any retry logs without pending records.

    A deleted group that returns reads everything again. If a group's retry log or dead-letter topic is not deleted,
    the command says why. With --prefix or --idle-for, it lists the groups and asks first.

    Example: ottla groups delete --prefix test- --idle-for 30d
    """
    if prefix is None and idle_for is None:
        require_groups(group, all_groups)
    elif group:
        raise typer.BadParameter("name the groups, or select them with --prefix and --idle-for, but not both")
    elif not (group := confirmed_groups(bootstrap, prefix, idle_for, yes=yes)):
        reports.report(json, [], "no group matches")
        return
    kept_topics: dict[str, dict[str, str]] = {}

    async def work(admin: Admin) -> list[tuple[str, str]]:
        results = []
        selected = await names(admin, group)
        with waits.progress_bar("deleting", len(selected)) as progress:
            for name in selected:
                try:
                    kept_topics[name] = await admin.delete_group(name)
                except BrokerError as error:
                    results.append((name, str(error)))
                else:
                    results.append((name, ""))
                progress(1)
        return results

    reports.report_each(runner.ask_admin(bootstrap, work), "deleted", json=json, kept_topics=kept_topics)


@app.command(name="delete-offsets")
def delete_offsets(
    group: Group,
    topic: Annotated[
        list[str],
        typer.Option("--topic", metavar="TOPIC[:0,1]", help="The topic, or some of its partitions. Can be repeated."),
    ],
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Delete a group's offsets in topics that no member reads.

    A share group must have no members, and its offsets can only be deleted for whole topics.

    Example: ottla groups delete-offsets billing --topic orders:0,1
    """
    selected = parse_topic_partitions(topic)

    async def work(admin: Admin) -> list[tuple[str, str]]:
        partitions = await committed_partitions(admin, group, selected)
        if not partitions:
            raise ClientError(f"group {group} has no committed offsets in these partitions")
        outcome = await admin.delete_group_offsets(group, partitions)
        return [(f"{name}-{number}", str(refusal or "")) for (name, number), refusal in outcome.items()]

    reports.report_each(runner.ask_admin(bootstrap, work), "deleted", json=json)


@app.command()
def configs(
    group: Group,
    set_: Set = None,
    unset: Unset = None,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show all settings of a group with their values and sources, or change some. The group need not exist yet.

    Example: ottla groups configs workers --set share.auto.offset.reset=earliest
    """
    resource = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_GROUP, name=group)
    show_or_change(resource, {"group": group}, f"group {group}", set_ or (), unset or (), bootstrap, json=json)


def require_groups(group: Sequence[str] | None, all_groups: bool) -> None:
    """Exit with usage help unless groups are named or all are requested."""
    if bool(group) == all_groups:
        raise typer.BadParameter("specify at least one group, or use --all-groups")


async def names(admin: Admin, group: Sequence[str] | None) -> list[str]:
    """Return the named groups, or all."""
    return list(group) if group else [listed.group_id for listed in await admin.groups()]


async def committed_partitions(
    admin: Admin, group: str, selected: Mapping[str, list[int] | None]
) -> list[tuple[str, int]]:
    """Return the partitions in which a group has offsets, among those of `parse_topic_partitions`."""
    return [
        (topic, number)
        for topic, number in await admin.group_offsets(group)
        if topic in selected and ((numbers := selected[topic]) is None or number in numbers)
    ]


def parse_topic_partitions(topic: Sequence[str]) -> dict[str, list[int] | None]:
    """Return topic -> partitions, None for all. Exits with usage help for invalid input."""
    from ottla.client.offset_reset import chosen

    try:
        return dict(chosen(text) for text in topic)
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--topic") from None


def words_of(hint: str, text: str, known: Sequence[str]) -> list[str]:
    """Parse a comma-separated list of known words, in any case. Exits with usage help for others."""
    words = [word.strip() for word in text.split(",") if word.strip()]
    for word in words:
        if word.lower() not in [known_word.lower() for known_word in known]:
            raise typer.BadParameter(f"{word!r} is not one of {', '.join(known)}", param_hint=hint)
    return words
