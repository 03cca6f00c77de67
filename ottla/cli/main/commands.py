"""Lists all commands and where they are defined, without importing them.

A location is `module:name` below `ottla.cli`. It names a function, or a `typer.Typer` with subcommands.
"""

from ottla.cli import kafka

SECTIONS = {
    "Common commands": {
        "topics": "topics:app",
        "produce": "records:produce",
        "consume": "records:consume",
        "get": "get:get",
        "groups": "groups:app",
        "scheduled": "scheduled:app",
        "cluster": "cluster:cluster_app",
        "top": "console.commands:top",
    },
    "Run nodes": {"local": "local:app", "server": "server:server", "health": "health:health"},
    "Test failures and performance": {
        "chaos": "chaos.commands:app",
        "demo": "demo.commands:demo",
        "simulate": "chaos.commands:simulate",
        "bench": "bench.commands:app",
    },
    "Write and run handlers": {
        "new": "handlers.new:new",
        "run": "handlers.run:run",
        "retries": "handlers.retries:app",
        "dead-letters": "handlers.dead_letters:app",
    },
    "Operate a cluster": {
        "apply": "topic_files:apply",
        "export": "topic_files:export",
        "offsets": "records:offsets",
        "transactions": "transactions:app",
        "quorum": "cluster:quorum_app",
        "backup": "backup.commands:app",
        "restore": "backup.restore:restore",
        "stray-logs": "stray_logs:app",
    },
    "Security": {"users": "security.users:app", "acls": "security.acls:app", "certs": "security.certs:app"},
    "Kafka-compatible commands": kafka.TOOLS,
}
"""The sections of `ottla --help` and their commands, in the order in which it shows them."""

COMMANDS = {name: location for section in SECTIONS.values() for name, location in section.items()}

SUBCOMMANDS = {
    "topics": {
        "reassign": "reassign:reassign",
        "reassignments": "reassign:reassignments",
        "elect": "elect:elect",
        "trace": "trace:trace",
        "trim": "trim:trim",
        "copy": "copy_topic:copy",
    },
    "groups": {
        "pause": "group_controls:pause",
        "resume": "group_controls:resume",
        "purge": "group_controls:purge",
        "remove-member": "remove_member:remove_member",
        "reset-offsets": "reset_offsets:reset_offsets",
    },
    "cluster": {
        "configs": "configs:broker_configs",
        "check": "check:check",
        "scrub": "repair:scrub",
        "accept-loss": "repair:accept_loss",
        "rebalance": "rebalance:rebalance",
        "report": "console.commands:report",
        "unregister": "unregister:unregister",
    },
    "quorum": {"recover": "recover:recover"},
    "users": {"recover": "security.recovery:recover_user"},
    "acls": {"recover": "security.recovery:recover_acls"},
}
"""The subcommands that are defined outside the module of their parent."""
