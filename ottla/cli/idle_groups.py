"""Selects groups without members by name and age, for `ottla groups delete`."""

import sys
import time
from collections.abc import Iterable

import typer

from ottla.cli import exits, params, runner
from ottla.cli.terminal import as_line, echo
from ottla.common.wording import counted
from ottla.v1.groups_pb2 import ListedGroup

DAY_MS = 86_400_000


def selected_groups(groups: Iterable[ListedGroup], prefix: str, idle_before_ms: int | None) -> list[ListedGroup]:
    """Return the groups without members that match. A group of unknown age matches no age."""
    return [
        group
        for group in groups
        if group.state == "Empty" and group.group_id.startswith(prefix)
        if idle_before_ms is None or (group.HasField("idle_since_ms") and group.idle_since_ms <= idle_before_ms)
    ]


def confirmed_groups(bootstrap: str, prefix: str | None, idle_for: str | None, *, yes: bool) -> list[str]:
    """List the matching groups, and return their names once the user has agreed. Exits otherwise."""
    if prefix == "":
        # Usually a variable of the shell that is not set.
        raise typer.BadParameter("it is empty: to delete all groups, use --all-groups", param_hint="--prefix")
    if idle_for is not None and idle_for[-1:].isdigit():
        raise typer.BadParameter(f"{idle_for!r} has no unit: write {idle_for}d for days", param_hint="--idle-for")
    now_ms = time.time_ns() // 1_000_000
    idle_before_ms = None if idle_for is None else now_ms - int(params.duration_s(idle_for) * 1000)
    groups = selected_groups(runner.ask_admin(bootstrap, lambda admin: admin.groups()), prefix or "", idle_before_ms)
    if not groups:
        return []
    for group in groups:
        days = (now_ms - group.idle_since_ms) / DAY_MS
        use = f": {counted(group.offset_count, 'offset')}, idle for {days:.1f} days" if group.idle_since_ms else ""
        echo(as_line(f"{group.group_id}{use}"), err=True)
    echo("A deleted group has no offsets: if it returns, it reads everything again.", err=True)
    if not (yes or sys.stdin.isatty()):
        exits.fail(f"nothing was deleted: add --yes to delete {counted(len(groups), 'group')}")
    if not (yes or typer.confirm(f"Delete {counted(len(groups), 'group')}?", err=True)):
        exits.fail("nothing was deleted")
    return [group.group_id for group in groups]
