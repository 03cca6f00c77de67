"""The `ottla` program. It loads only the command that it runs."""

import os
import sys
from typing import Annotated, Any

import typer

# Silence gRPC's own log lines. It reads this variable when it is loaded.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

import ottla
from ottla.cli import exits, kafka
from ottla.cli.main.commands import COMMANDS
from ottla.cli.main.help_layout import PlainGroup
from ottla.cli.main.lazy_commands import LazyCommands
from ottla.cli.terminal import echo, use_utf8


class _Program(PlainGroup):
    """Treats a closed output pipe, as from `head`, as success; typer would report a failure."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**{**settings, "commands": LazyCommands(COMMANDS)})

    def make_context(self, *args: Any, **kwargs: Any) -> Any:
        """Parse the program's own options. --help and --version print here."""
        return exits.guarded(lambda: super(_Program, self).make_context(*args, **kwargs))

    def invoke(self, ctx: typer.Context) -> Any:  # type: ignore[override]
        """Run the command."""
        return exits.guarded(lambda: super(_Program, self).invoke(ctx))


app = typer.Typer(
    name="ottla",
    cls=_Program,
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
    help="Ottla: a distributed log with replication and automatic failover.",
    epilog="Exit codes: 0 success; 1 failure or not healthy, with the reason on standard error; 2 wrong usage; "
    "130 interrupted. Commands that print data or change something accept --json.",
)


def _print_version(is_requested: bool) -> None:
    if is_requested:
        echo(f"ottla {ottla.__version__}")
        raise typer.Exit


@app.callback()
def root(
    _version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Show the version and exit.")
    ] = False,
) -> None:
    """Handle the program's own options."""


def _run(arguments: list[str]) -> None:
    """Typer loads pydantic to parse any option. Nodes and the Kafka-compatible commands start faster without that."""
    name = arguments[0] if arguments else ""
    if name == "server":
        from ottla.cli.server import run_if_plain

        run_if_plain(arguments[1:])
    program = _Program(add_help_option=False) if name in kafka.TOOLS else app
    # Otherwise typer replaces `--topic '*'` by file names on Windows.
    program(arguments, windows_expand_args=False)


def main() -> None:
    """Run the program. Errors are printed as messages, not as tracebacks."""
    use_utf8()
    try:
        _run(sys.argv[1:])
    except Exception as error:  # noqa: BLE001 - the last resort
        sys.exit(exits.report_error(error))
