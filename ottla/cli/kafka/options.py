"""Options that all of Kafka's tools share, and the execution of their commands."""

import argparse
import json
import re
import textwrap
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, NoReturn

import typer

from ottla.cli import params, runner
from ottla.client.admin import Admin
from ottla.client.security.client_config import COMMAND_CONFIG, ClientConfig
from ottla.client.security.client_settings import ClientConfigError, security_properties
from ottla.common.properties import read_properties
from ottla.common.text_files import PLAN_BYTES_MAX, TextFileError, read_text

IGNORED = "Accepted, but without effect."
FILE = "A file of settings, with one key=value per line."


class Parser(argparse.ArgumentParser):
    """Exits with code 1 for wrong usage, as Kafka's tools do."""

    def format_usage(self) -> str:
        """Wrap the usage again, because argparse keeps all alternatives of a choice on one line."""
        usage = " ".join(super().format_usage().split())
        return textwrap.fill(usage, 80, subsequent_indent="    ", break_long_words=False, break_on_hyphens=False) + "\n"

    def format_help(self) -> str:
        """Return the help, with the wrapped usage."""
        return super().format_help().replace(super().format_usage(), self.format_usage())

    def error(self, message: str) -> NoReturn:
        """Print the error and exit."""
        self.print_usage()
        self.exit(1, f"{self.prog}: {message}\n")


def tool_parser(name: str, about: str, *config_names: str, old_names: Sequence[str] = ("--broker-list",)) -> Parser:
    """Create a parser with the options that all of Kafka's tools share. config_names: other names of --command-config.
    old_names: other names of --bootstrap-server.
    """
    parser = Parser(f"ottla {name}", description=about, allow_abbrev=False)
    parser.add_argument(
        "--bootstrap-server",
        *old_names,
        required=True,
        type=_addresses,
        metavar="HOST:PORT",
        help="Kafka or gRPC addresses of nodes, separated by commas.",
    )
    names = ("--command-config", *config_names)
    parser.add_argument(*names, dest="command_config", type=property_file, metavar="FILE", help=FILE)
    parser.add_argument("--client-config", metavar="FILE", help="Ottla's TOML file with the CA and the login.")
    return parser


def _addresses(text: str) -> str:
    """Accept what Kafka's tools also do: `PLAINTEXT://kafka:9092`, and `:9092` for this machine."""
    addresses = (part.strip().rpartition("://")[2] for part in text.split(","))
    return ",".join(f"localhost{address}" if address.startswith(":") else address for address in addresses)


def one_of(parser: argparse.ArgumentParser, *names: str) -> None:
    """Require exactly one of these actions."""
    actions = parser.add_mutually_exclusive_group(required=True)
    for name in names:
        actions.add_argument(f"--{name}", action="store_true")


def properties(given: list[str] | None, config: Mapping[str, str] | None = None) -> dict[str, str]:
    """Combine `key=value` arguments with the settings of a file; the arguments take precedence."""
    pairs = (pair.partition("=") for pair in given or ())
    return {**(config or {}), **{key: value for key, _, value in pairs}}


def property_file(path: str) -> dict[str, str]:
    """Parse a `.properties` file, for argparse. Raises ArgumentTypeError."""
    try:
        return read_properties(Path(path))
    except TextFileError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def json_file(path: str) -> Any:
    """Parse a JSON file, for argparse. Raises ArgumentTypeError."""
    try:
        return json.loads(read_text(Path(path), bytes_max=PLAN_BYTES_MAX))
    except TextFileError as error:
        raise argparse.ArgumentTypeError(str(error)) from error
    except RecursionError:
        raise argparse.ArgumentTypeError(f"{path} is nested too deeply: a plan has four levels") from None
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"{path} cannot be read as JSON: {error}") from error


def simple_class_name(parser: argparse.ArgumentParser, option: str, given: str, known: Sequence[str]) -> str:
    """Return the simple name of one of Kafka's classes, which tools accept with or without the package."""
    name = given.rpartition(".")[2]
    if name not in known:
        parser.error(f"{option} {given}: one of {', '.join(known)}")
    return name


def is_true(value: str | None) -> bool:
    """Return whether a value enables a property."""
    return (value or "").strip().lower() in ("true", "1", "yes")


def client_config(args: argparse.Namespace) -> ClientConfig | None:
    """Return the TLS and the login that the options give; None if they give none. Raises ClientConfigError."""
    given = getattr(args, "producer_property", None) or getattr(args, "consumer_property", None)
    security = security_properties(properties(given, args.command_config))
    if args.client_config and security:
        raise ClientConfigError(f"--client-config and the property {min(security)} are both given: use one of them")
    if args.client_config:
        return ClientConfig.from_file(args.client_config)
    return ClientConfig(security) if security else None


def _api_timeout_s(args: argparse.Namespace) -> float:
    text = (args.command_config or {}).get("default.api.timeout.ms", "60000")
    if not re.fullmatch("[0-9]{1,10}", text):
        raise ClientConfigError(f"default.api.timeout.ms is {text!r}: give a number of milliseconds")
    return int(text) / 1000


def perform(args: argparse.Namespace, work: Callable[[str], Awaitable[int | None]]) -> None:
    """Find the gRPC addresses, run the work, and exit with its result, if it has one."""
    from ottla.cli.kafka.bootstrap import wait_for_grpc_listeners

    async def configure_and_work() -> int | None:
        COMMAND_CONFIG.set(client_config(args))
        listeners = await wait_for_grpc_listeners(args.bootstrap_server, _api_timeout_s(args))
        return await work(params.reachable_bootstrap(listeners))

    code = runner.run(configure_and_work())
    if code:
        raise typer.Exit(code)


def administer(args: argparse.Namespace, work: Callable[[Admin], Awaitable[int | None]]) -> None:
    """Do the same as `perform`, for work that needs only an admin client."""
    perform(args, lambda listeners: runner.with_admin(listeners, work))
