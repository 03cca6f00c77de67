"""Parses the entity options of `kafka-configs`, with Kafka's rules and error messages."""

import argparse
from typing import NamedTuple

from ottla.cli.kafka.options import Parser

TOPICS, BROKERS, GROUPS, CLIENT_METRICS = "topics", "brokers", "groups", "client-metrics"
CLIENTS, USERS, IPS = "clients", "users", "ips"
KINDS = (TOPICS, CLIENTS, USERS, BROKERS, IPS, CLIENT_METRICS, GROUPS)
WITH_DEFAULT = (USERS, CLIENTS, BROKERS, IPS)
# In Kafka's order: the first of two kinds appears in "Completed updating".
FLAGS = {
    "topic": TOPICS,
    "client": CLIENTS,
    "user": USERS,
    "broker": BROKERS,
    "ip": IPS,
    "client_metrics": CLIENT_METRICS,
    "group": GROUPS,
}
DEFAULT_FLAGS = {"client_defaults": CLIENTS, "user_defaults": USERS, "broker_defaults": BROKERS, "ip_defaults": IPS}


class Entities(NamedTuple):
    """Entity kinds and names. "" is the default of a kind. Fewer names than kinds mean all entities."""

    kinds: tuple[str, ...]
    names: tuple[str, ...]

    @property
    def kind(self) -> str:
        """The first kind."""
        return self.kinds[0]

    @property
    def name(self) -> str | None:
        """The first name, or None for all."""
        return self.names[0] if self.names else None

    @property
    def completed(self) -> str:
        """Return Kafka's message after a change."""
        if self.name:
            return f"Completed updating config for {self.kind[:-1]} {self.name}."
        return f"Completed updating default config for {self.kind} in the cluster."


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add both forms of entity options. The order of --entity-name and --entity-default matters."""
    parser.add_argument(
        "--entity-type",
        action="append",
        default=[],
        metavar="TYPE",
        help=f"{', '.join(KINDS)}; users and clients can be combined.",
    )
    parser.add_argument("--entity-name", dest="names", action="append", default=[])
    parser.add_argument("--entity-default", dest="names", action="append_const", const="")
    for flag in FLAGS:
        parser.add_argument(_option(flag), action="append")
    for flag in DEFAULT_FLAGS:
        parser.add_argument(_option(flag), action="store_true")


def entities(parser: Parser, args: argparse.Namespace) -> Entities:
    """Return the named entities. Exits with usage help if they violate Kafka's rules."""
    given = vars(args)
    flags = [flag for flag in FLAGS if given[flag] is not None]
    defaults = [flag for flag in DEFAULT_FLAGS if given[flag]]
    for flag in flags:
        if len(given[flag]) > 1:
            parser.error(f"Found multiple arguments for option {_option(flag)[2:]}")
    kinds = (*args.entity_type, *(FLAGS[flag] for flag in flags), *(DEFAULT_FLAGS[flag] for flag in defaults))
    _check_kinds(parser, kinds)
    if (args.entity_type or args.names) and (flags or defaults):
        parser.error("--entity-{type,name,default} should not be used in conjunction with specific entity flags")
    names = (*args.names, *(given[flag][0] for flag in flags), *("" for _ in defaults))
    selection = Entities(kinds, names)
    _check_names(parser, selection, alter=args.alter)
    return selection


def _check_kinds(parser: Parser, kinds: tuple[str, ...]) -> None:
    twice = sorted({kind for kind in kinds if kinds.count(kind) > 1})
    if twice:
        parser.error(f"Duplicate entity type(s) specified: {','.join(twice)}")
    for kind in kinds:
        if kind not in KINDS:
            parser.error(f"Invalid entity type {kind}, the entity type must be one of {', '.join(KINDS)}")
    if not kinds:
        parser.error("At least one entity type must be specified")
    if len(kinds) > 1 and set(kinds) != {USERS, CLIENTS}:
        parser.error(f"Only '{USERS}' and '{CLIENTS}' entity types may be specified together")


def _check_names(parser: Parser, selection: Entities, *, alter: bool) -> None:
    with_default = selection.kind in WITH_DEFAULT
    if not with_default and alter and not any(selection.names):
        parser.error(f"An entity name must be specified with --alter of {selection.kind}")
    if not with_default and "" in selection.names:
        parser.error(f"--entity-default must not be specified with --describe of {selection.kind}")
    if alter and not selection.names:
        parser.error(
            "An entity-name or default entity must be specified with --alter of users, clients, brokers or ips"
        )
    if len(selection.names) > len(selection.kinds):
        parser.error("More entity names specified than entity types")
    if alter and len(selection.names) < len(selection.kinds):
        parser.error("An entity name must be specified for every entity type")


def _option(flag: str) -> str:
    return "--" + flag.replace("_", "-")
