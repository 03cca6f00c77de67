"""The options that all commands share, and parsers of their values. An invalid one exits with usage help."""

import base64
import os
from collections.abc import Sequence
from enum import StrEnum
from typing import Annotated

import typer

from ottla.client import cluster_view


def reachable_bootstrap(bootstrap: str) -> str:
    """Return the addresses to use. They differ only in the container of a node that runs with Kafka's variables."""
    is_own_node = bootstrap == DEFAULT_BOOTSTRAP or set(bootstrap.split(",")) == {"127.0.0.1:9090"}
    if not is_own_node or not {"KAFKA_PROCESS_ROLES", "KAFKA_CFG_PROCESS_ROLES"} & os.environ.keys():
        return bootstrap
    from ottla.cli.translated_node import use_peer_listeners

    return use_peer_listeners() or bootstrap


Bootstrap = Annotated[
    str,
    typer.Option(
        "--bootstrap",
        envvar="OTTLA_BOOTSTRAP",
        metavar="HOST:PORT[,HOST:PORT]",
        help="The gRPC addresses of one or more nodes; the other nodes are discovered from them. By default, the "
        "first of the default addresses that responds is used.",
        show_default=True,
        callback=reachable_bootstrap,
    ),
]
DEFAULT_BOOTSTRAP = cluster_view.DEFAULT_BOOTSTRAP
Json = Annotated[bool, typer.Option("--json", help="Print JSON.")]


class KeyFormat(StrEnum):
    """How KEY is written."""

    TEXT = "text"
    HEX = "hex"
    BASE64 = "base64"


KeyFormatOption = Annotated[KeyFormat, typer.Option(help="How KEY is written.")]


def key_bytes(text: str, key_format: KeyFormat) -> bytes:
    """Parse the argument KEY. Raises BadParameter."""
    try:
        match key_format:
            case KeyFormat.TEXT:
                return os.fsencode(text)
            case KeyFormat.HEX:
                return bytes.fromhex(text)
            case KeyFormat.BASE64:
                return base64.b64decode(text, validate=True)
    except ValueError as error:
        raise typer.BadParameter(
            f"{text!r} is not {key_format} ({error}): correct it, or choose another --key-format", param_hint="KEY"
        ) from None


def parse_assignments(option: str, assignments: Sequence[str]) -> dict[str, str]:
    """Parse `key=value` arguments. Exits with usage help if one is invalid."""
    return dict(parse_pairs(option, assignments))


def parse_pairs(option: str, assignments: Sequence[str]) -> list[tuple[str, str]]:
    """Do the same as `parse_assignments` for an option whose keys may repeat."""
    pairs = []
    for assignment in assignments:
        key, equals, value = assignment.partition("=")
        if not equals or not key:
            raise typer.BadParameter(f"{assignment!r} is not key=value", param_hint=option)
        pairs.append((key.strip(), value.strip()))
    return pairs


def duration_s(text: str) -> float:
    """Parse a duration such as "30s", "500ms", "2m" or "1h"; a plain number means seconds. Raises BadParameter."""
    from ottla.common.durations import DurationError, seconds

    try:
        return seconds(f"{text}s" if text[-1:].isdigit() else text, "duration")
    except DurationError as error:
        raise typer.BadParameter(str(error)) from None
