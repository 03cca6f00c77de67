"""`ottla kafka-configs`: shows and changes settings of topics, brokers, groups and client metrics, and quotas."""

import argparse
import re
from collections.abc import Mapping, Sequence

import typer

from ottla.cli.kafka import quotas, scram
from ottla.cli.kafka.entities import BROKERS, CLIENT_METRICS, GROUPS, TOPICS, Entities, add_options, entities
from ottla.cli.kafka.options import Parser, administer, one_of, tool_parser
from ottla.cli.terminal import as_line, echo
from ottla.client.admin import Admin
from ottla.client.security.passwords import MECHANISMS
from ottla.v1 import admin_pb2 as pb

TYPES = {
    TOPICS: "RESOURCE_TYPE_TOPIC",
    BROKERS: "RESOURCE_TYPE_BROKER",
    GROUPS: "RESOURCE_TYPE_GROUP",
    CLIENT_METRICS: "RESOURCE_TYPE_CLIENT_METRICS",
}
SOURCES = {
    "topic": "DYNAMIC_TOPIC_CONFIG",
    "broker": "DYNAMIC_BROKER_CONFIG",
    "cluster": "DYNAMIC_DEFAULT_BROKER_CONFIG",
    "static": "STATIC_BROKER_CONFIG",
    "default": "DEFAULT_CONFIG",
    "group": "DYNAMIC_GROUP_CONFIG",
    "client_metrics": "DYNAMIC_CLIENT_METRICS_CONFIG",
}
OWN_SOURCES = {TOPICS: "topic", BROKERS: "broker", GROUPS: "group", CLIENT_METRICS: "client_metrics"}
# Split at commas, but not within brackets: a=b,c=[d,e].
_OUTSIDE = r"(?=[^\]]*(?:\[|$))"
_COMMA, _EQUALS = re.compile("," + _OUTSIDE), re.compile(r"\s*=\s*" + _OUTSIDE)


def kafka_configs(context: typer.Context) -> None:
    """Show and change settings and quotas."""
    parser = tool_parser(
        "kafka-configs",
        "Show and change settings of topics, brokers, groups and client metrics, and quotas of clients and users.",
    )
    one_of(parser, "describe", "alter")
    add_options(parser)
    parser.add_argument("--all", action="store_true")
    parser.add_argument("--add-config", metavar="KEY=VALUE,KEY=[A,B]")
    parser.add_argument("--delete-config", metavar="KEY,KEY")
    args = parser.parse_args(context.args)
    selection = entities(parser, args)
    if args.alter and not (args.add_config or args.delete_config):
        parser.error("At least one of --add-config or --delete-config must be specified with --alter")
    if args.describe and (args.add_config or args.delete_config):
        parser.error("--describe can't be used with --add-config or --delete-config")
    added = _added(parser, args.add_config or "")
    administer(args, lambda admin: _work(admin, selection, args, added))


async def _work(admin: Admin, selection: Entities, args: argparse.Namespace, added: Mapping[str, str]) -> None:
    deleted = [key.strip() for key in (args.delete_config or "").split(",") if key.strip()]
    if not MECHANISMS.keys().isdisjoint((*added, *deleted)):
        await scram.alter(admin, selection, added, deleted)
    elif selection.kind in quotas.KINDS and args.alter:
        await quotas.alter(admin, selection, added, deleted)
    elif selection.kind in quotas.KINDS:
        await quotas.describe(admin, selection)
        await scram.describe(admin, selection)
    elif args.alter:
        await _alter(admin, selection, added, deleted)
    else:
        await _describe(admin, selection, everything=args.all)


async def _alter(admin: Admin, selection: Entities, added: Mapping[str, str], deleted: Sequence[str]) -> None:
    resource = _resource(selection.kind, selection.name or "")
    await admin.alter_configs(resource, set_=added, unset=deleted)
    echo(selection.completed)


async def _describe(admin: Admin, selection: Entities, *, everything: bool) -> None:
    kind, name = selection.kind, selection.name
    known = await _known(admin, kind) if name is None or (name and not everything) else []
    if name and not everything and name not in known:
        echo(f"The {kind[:-1]} '{name}' doesn't exist and doesn't have dynamic config.")
        return
    for entity in known if name is None else [name]:
        entries = await admin.configs(_resource(kind, entity))
        if entity:
            what = "All" if everything else "Dynamic"
            echo(f"{what} configs for {kind[:-1]} {as_line(str(entity))} are:")
        else:
            echo(f"Default configs for {kind} in the cluster are:")
        own = OWN_SOURCES[kind] if entity else "cluster"
        for entry in sorted(entries, key=lambda config: config.name):
            if everything or _source(entry.source) == own:
                echo(_line(entry))


async def _known(admin: Admin, kind: str) -> list[str]:
    """Return all entities of a kind. For groups: those that exist or have settings. The default of brokers
    comes last.
    """
    names = await admin.config_resources(_resource(kind, "").type)
    if kind == GROUPS:
        return sorted({*names, *(group.group_id for group in await admin.groups())})
    return [*names, ""] if kind == BROKERS else names


def _resource(kind: str, name: str) -> pb.ConfigResource:
    return pb.ConfigResource(type=pb.ResourceType.Value(TYPES[kind]), name=name)


def _line(entry: pb.ConfigEntry) -> str:
    places = ", ".join(
        f"{SOURCES[_source(synonym.source)]}:{synonym.name}={synonym.value}" for synonym in entry.synonyms
    )
    return f"  {entry.name}={entry.value} sensitive=false synonyms={{{places}}}"


def _source(number: pb.ConfigSource.ValueType) -> str:
    return pb.ConfigSource.Name(number).removeprefix("CONFIG_SOURCE_").lower()


def _added(parser: Parser, text: str) -> dict[str, str]:
    if not text:
        return {}
    configs = {}
    for entry in _COMMA.split(text):
        key, *values = _EQUALS.split(entry)
        if len(values) != 1:
            shown = "with a password" if "password" in text else repr(entry)
            parser.error(
                f"Invalid entity config {shown}: all configs to be added must be in the format "
                '"key=val" or "key=[val1,val2]" to group values which contain commas.'
            )
        configs[key.strip()] = re.sub(r"[\[\]]", "", values[0]).strip()
    return configs
