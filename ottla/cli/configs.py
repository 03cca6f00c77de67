"""`ottla cluster configs`, `ottla topics configs` and `ottla groups configs`: show and change settings at runtime."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from decimal import Decimal
from typing import Annotated, Any

import typer

from ottla.cli import exits, params, reports, runner
from ottla.cli.terminal import echo
from ottla.cli.trim import UNPROTECTED
from ottla.client.admin import Admin
from ottla.client.errors import NoBrokerError
from ottla.client.maintenance.deleting_settings import deleting_changes
from ottla.client.maintenance.trimming import bytes_beyond_retention
from ottla.common.commands import command_line
from ottla.common.wording import human_size, listed
from ottla.v1 import admin_pb2

Set = Annotated[list[str] | None, typer.Option("--set", metavar="KEY=VALUE", help="Set a value. Can be repeated.")]
Unset = Annotated[
    list[str] | None,
    typer.Option(
        "--unset",
        metavar="KEY",
        help="Remove a value, so that the setting falls back to its next source. Can be repeated.",
    ),
]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask in a terminal before records are deleted.")]


def broker_configs(
    broker: Annotated[
        int | None,
        typer.Option(
            "--broker", metavar="NODE", help="The id of a single broker. Default: the settings for all brokers."
        ),
    ] = None,
    set_: Set = None,
    unset: Unset = None,
    yes: Yes = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show all broker settings with their values and sources, or change some at runtime.

    Example: ottla cluster configs --set log.retention.ms=3600000 --unset num.partitions

    Sources in order of precedence: broker (this one), cluster (all brokers), static (the node's file, environment and
    --set), default. Where the nodes' static values differ, the value names each node.
    """
    resource = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER, name="" if broker is None else str(broker))
    whose = "all brokers" if broker is None else f"broker {broker}"
    show_or_change(resource, {"broker": broker}, whose, set_ or (), unset or (), bootstrap, json=json, yes=yes)


def show_or_change(
    resource: Any,
    facts: Mapping[str, Any],
    whose: str,
    set_: Sequence[str],
    unset: Sequence[str],
    bootstrap: str,
    *,
    json: bool,
    yes: bool = False,
) -> None:
    """Print all settings of a resource, or change some. facts, whose: the resource, for JSON and for text output."""
    changes = params.parse_assignments("--set", set_)

    if not changes and not unset:
        _print(runner.ask_admin(bootstrap, lambda admin: _entries(admin, resource)), json=json)
        return
    announce_freed_space(bootstrap, resource, changes, unset)
    if exits.may_ask(yes=yes):
        confirm_deletions(bootstrap, resource, whose, changes, unset)
    runner.ask_admin(bootstrap, lambda admin: admin.alter_configs(resource, set_=changes, unset=unset))
    reports.report(
        json,
        {**facts, "set": changes, "unset": list(unset)},
        *(f"set {key}={value} for {whose}" for key, value in changes.items()),
        *(f"unset {key} for {whose}" for key in unset),
    )


def announce_freed_space(
    bootstrap: str, resource: admin_pb2.ConfigResource, set_: Mapping[str, str], unset: Sequence[str]
) -> None:
    """Say how much space a topic's new retention is going to free."""
    if resource.type != admin_pb2.RESOURCE_TYPE_TOPIC or not any(key.startswith("retention.") for key in set_):
        return

    async def count(admin: Admin) -> int | None:
        await admin.alter_configs(resource, set_=set_, unset=unset, validate_only=True)
        ms, size = (int(Decimal(set_.get(key, -1))) for key in ("retention.ms", "retention.bytes"))
        return await bytes_beyond_retention(admin, resource.name, ms, size) if max(ms, size) >= 0 else None

    if (freed := runner.ask_admin(bootstrap, count)) is not None:
        echo(f"Within a minute, this retention frees {human_size(freed)} on all nodes together.", err=True)
    if not set_.get("retention.finished.ms", "-").lstrip().startswith("-"):
        command = command_line("ottla topics trim {} --finished", resource.name)
        echo(f"{UNPROTECTED} The time begins now; `{command}` frees space at once.", err=True)


def confirm_deletions(
    bootstrap: str, resource: admin_pb2.ConfigResource, whose: str, set_: Mapping[str, str], unset: Sequence[str]
) -> None:
    """If the changes can delete something, end the command unless the user agrees."""
    if deleting := runner.ask_admin(bootstrap, lambda admin: deleting_changes(admin, resource, set_, unset)):
        echo(f"Changing {listed(deleting)} can delete data for good, whether or not it has been read.", err=True)
        exits.confirm(f"Change the settings of {whose}?", "nothing was changed")


async def _entries(admin: Admin, resource: admin_pb2.ConfigResource) -> list[admin_pb2.ConfigEntry]:
    """Return a resource's settings. For all brokers, the nodes' static values replace the defaults that they hide."""
    entries = await admin.configs(resource)
    if resource.type != admin_pb2.RESOURCE_TYPE_BROKER or resource.name:
        return entries
    node_ids = [broker.node_id for broker in (await admin.describe_cluster()).brokers if not broker.fenced]
    static: defaultdict[str, dict[int, str]] = defaultdict(dict)
    for node_id in node_ids:
        try:
            own = await admin.configs(admin_pb2.ConfigResource(type=resource.type, name=str(node_id)))
        except NoBrokerError as error:
            echo(f"warning: the static settings of node {node_id} are unknown: {error}", err=True)
            continue
        for entry in own:
            if entry.source == admin_pb2.CONFIG_SOURCE_STATIC:
                static[entry.name][node_id] = entry.value
    for entry in entries:
        if values := static.get(entry.name):
            is_uniform = len(values) == len(node_ids) and len(set(values.values())) == 1
            by_node = ", ".join(f"node {node_id}: {value}" for node_id, value in values.items())
            entry.source, entry.value = admin_pb2.CONFIG_SOURCE_STATIC, values[node_ids[0]] if is_uniform else by_node
    return entries


def _print(entries: Sequence[Any], *, json: bool) -> None:
    """Print settings with values and sources. entries: ottla.v1.ConfigEntry."""
    rows = [
        (entry.name, entry.value, admin_pb2.ConfigSource.Name(entry.source).removeprefix("CONFIG_SOURCE_").lower())
        for entry in entries
    ]
    if json:
        reports.print_json([{"name": key, "value": value, "source": source} for key, value, source in rows])
    else:
        reports.print_table(["SETTING", "VALUE", "SOURCE"], rows)
