"""The `ottla` program, with all its commands."""

import os
import sys
from importlib.metadata import version
from typing import Annotated, Any

import typer
from typer.core import TyperGroup

# Silence gRPC's own log lines. It reads this variable when it is loaded.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

from ottla.cli import (
    bench,
    check,
    cluster,
    common,
    configs,
    demo,
    elect,
    groups,
    health,
    kafka,
    local,
    reassign,
    rebalance,
    records,
    recover,
    remove_member,
    repair,
    reset_offsets,
    server,
    stray_logs,
    topic_files,
    topics,
    transactions,
    trim,
    unregister,
)
from ottla.cli.backup import commands as backup
from ottla.cli.backup.restore import restore
from ottla.cli.chaos import commands as chaos
from ottla.cli.console import commands as console
from ottla.cli.handlers import dead_letters, retries
from ottla.cli.handlers.new import new
from ottla.cli.handlers.run import run
from ottla.cli.kafka.options import PASS_ON
from ottla.cli.main.client_config_option import add_client_config_option
from ottla.cli.security import acls, certs, recovery, users
from ottla.cli.terminal import echo, use_utf8

_HELP_GROUPS = {
    "Common commands": ("topics", "produce", "consume", "groups", "cluster", "top"),
    "Run nodes": ("local", "server", "health"),
    "Test failures and performance": ("chaos", "demo", "simulate", "bench"),
    "Write and run handlers": ("new", "run", "retries", "dead-letters"),
    "Operate a cluster": ("apply", "export", "offsets", "transactions", "quorum", "backup", "restore", "stray-logs"),
    "Security": ("users", "acls", "certs"),
    "Commands of Kafka": tuple(kafka.TOOLS),
}
"""The groups of `ottla --help` and their commands, in the order in which it shows them."""


class _Program(TyperGroup):
    """Groups the commands. Treats a closed output pipe, as from `head`, as success; typer would report a failure."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        ungrouped: dict[str, Any] = dict(self.commands)
        self.commands = {}
        for group, names in _HELP_GROUPS.items():
            for name in names:
                command = self.commands[name] = ungrouped.pop(name)
                command.rich_help_panel = group
        assert not ungrouped, f"add {', '.join(ungrouped)} to _HELP_GROUPS"
        add_client_config_option(self)

    def make_context(self, *args: Any, **kwargs: Any) -> Any:
        """Parse the program's own options. --help and --version print here."""
        return common.guarded(lambda: super(_Program, self).make_context(*args, **kwargs))

    def invoke(self, ctx: typer.Context) -> Any:  # type: ignore[override]
        """Run the command."""
        return common.guarded(lambda: super(_Program, self).invoke(ctx))


app = typer.Typer(
    name="ottla",
    cls=_Program,
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
    help="Ottla: a distributed log with replication and automatic failover.",
    epilog="Exit codes: 0 success; 1 failure or not healthy, with the reason on standard error; 2 wrong usage; "
    "130 interrupted. Commands that print data or change something accept --json.",
)


def _print_version(is_requested: bool) -> None:
    if is_requested:
        echo(f"ottla {version('ottla')}")
        raise typer.Exit


@app.callback()
def root(
    _version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Show the version and exit.")
    ] = False,
) -> None:
    """Handle the program's own options."""


app.command()(new)
app.command()(run)
app.command()(server.server)
app.command()(demo.demo)
app.command()(health.health)
app.command()(console.top)
topics.app.command()(reassign.reassign)
topics.app.command()(reassign.reassignments)
topics.app.command()(elect.elect)
topics.app.command()(trim.trim)
groups.app.command()(remove_member.remove_member)
cluster.cluster_app.command("configs")(configs.broker_configs)
cluster.cluster_app.command()(check.check)
cluster.cluster_app.command()(repair.scrub)
cluster.cluster_app.command()(repair.accept_loss)
cluster.cluster_app.command()(rebalance.rebalance)
cluster.cluster_app.command()(console.report)
cluster.cluster_app.command()(unregister.unregister)
app.add_typer(local.app, name="local")
app.add_typer(topics.app, name="topics")
groups.app.command()(reset_offsets.reset_offsets)
app.add_typer(groups.app, name="groups")
app.add_typer(transactions.app, name="transactions")
app.add_typer(dead_letters.app, name="dead-letters")
app.add_typer(retries.app, name="retries")
app.command()(records.produce)
app.command()(records.consume)
app.command()(records.offsets)
for name, tool in kafka.TOOLS.items():
    app.command(name, context_settings=PASS_ON)(tool)
app.add_typer(cluster.cluster_app, name="cluster")
cluster.quorum_app.command()(recover.recover)
app.add_typer(cluster.quorum_app, name="quorum")
app.add_typer(backup.app, name="backup")
app.command()(restore)
app.command()(topic_files.apply)
app.command()(topic_files.export)
app.add_typer(stray_logs.app, name="stray-logs")
acls.app.command("recover")(recovery.recover_acls)
users.app.command("recover")(recovery.recover_user)
app.add_typer(acls.app, name="acls")
app.add_typer(users.app, name="users")
app.add_typer(certs.app, name="certs")
app.add_typer(bench.app, name="bench")
app.add_typer(chaos.app, name="chaos")
app.command(epilog=chaos.EPILOG)(chaos.simulate)


def main() -> None:
    """Run the program. Errors are printed as messages, not as tracebacks."""
    use_utf8()
    try:
        # Otherwise typer replaces `--topic '*'` by file names on Windows.
        app(windows_expand_args=False)
    except Exception as error:  # noqa: BLE001 - the last resort
        sys.exit(common.report_error(error))
