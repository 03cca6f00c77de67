"""`ottla groups pause`, `resume` and `purge`: control a queue while its workers run."""

from typing import Annotated, Any

import typer

from ottla.cli import exits, params, reports, runner
from ottla.cli.completion import Group
from ottla.cli.terminal import as_line, echo
from ottla.cli.times import local_time
from ottla.client.admin import Admin
from ottla.client.errors import BrokerError
from ottla.client.maintenance.scheduled_counts import ScheduledCounts, purged_topics, scheduled_counts
from ottla.common.commands import command_line
from ottla.common.wording import counted
from ottla.v1.groups_pb2 import GroupPause, QueueFigures


def pause(
    group: Group,
    duration: Annotated[
        str | None, typer.Option("--for", metavar="DURATION", help="Resume by itself after this time, such as 30m.")
    ] = None,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Hand out no further jobs to the workers of Pull, Consume and handlers. Jobs in progress can finish.

    The workers need no change, and no job uses up a delivery.

    Example: ottla groups pause mailer --for 30m
    """
    duration_s = None if duration is None else params.duration_s(duration)
    if duration_s is not None and duration_s < 0.001:
        raise typer.BadParameter(
            f"{duration!r} is too short: leave it out for a pause without an end", param_hint="--for"
        )
    begun = runner.ask_admin(bootstrap, lambda admin: admin.pause_group(group, duration_s))
    resume_command = f"`{command_line('ottla groups resume {}', group)}`"
    end = f"{local_time(begun.until_ms)}, or until {resume_command}" if begun.HasField("until_ms") else resume_command
    reports.report(json, {"group": group, "pause": pause_as_json(begun)}, as_line(f"{group} is paused until {end}"))


def resume(group: Group, bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP, json: params.Json = False) -> None:
    """End the pause of a group.

    Example: ottla groups resume mailer
    """
    ended = runner.ask_admin(bootstrap, lambda admin: admin.resume_group(group))
    text = f"{group} was not paused"
    if ended is not None:
        text = f"{group} is resumed: {ended.principal} had paused it at {local_time(ended.since_ms)}"
    reports.report(json, {"group": group, "ended": None if ended is None else pause_as_json(ended)}, as_line(text))


def purge(
    group: Group,
    topic: Annotated[str | None, typer.Option("--topic", metavar="TOPIC", help="Only the jobs of this topic.")] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only count the jobs.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Purge without asking.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Finish all waiting jobs and retries of a group without running them, while its workers run.

    It shows the count and asks first, and touches no job that is published after that count. Jobs in progress are not
    retried. The records stay in the topic for other groups, and dead letters stay, too.

    Example: ottla groups purge mailer --topic emails
    """
    plan = runner.ask_admin(bootstrap, lambda admin: admin.plan_purge(group, topic))
    counts = _counts(plan.figures)
    scheduled = runner.ask_admin(bootstrap, lambda admin: _scheduled(admin, group, topic))
    facts = {"group": group, "topic": topic, **counts, "scheduled": scheduled.total, "purged": not dry_run}
    staying = [as_line(f"{sentence} A purge leaves them.") for sentence in scheduled.sentences()]
    summary = as_line(f"{group}{f' in {topic}' if topic else ''}: {_counts_text(counts)}")
    if dry_run:
        reports.report(json, facts, summary, *staying)
        return
    for line in (summary, *staying):
        echo(line, err=True)
    if exits.may_ask(yes=yes):
        exits.confirm("Finish these jobs without running them?", "nothing was purged")
    elif not yes:
        exits.fail("nothing was purged: add --yes to finish these jobs without running them")
    runner.ask_admin(bootstrap, lambda admin: admin.purge_group(group, plan))
    reports.report(json, facts, as_line(f"{group} is purged: jobs in progress can finish, but are not retried"))


async def _scheduled(admin: Admin, group: str, topic: str | None) -> ScheduledCounts:
    try:
        return await scheduled_counts(admin, await purged_topics(admin, group, topic))
    except BrokerError:
        # The right to purge includes that to describe the group, but its coordinator may just be moving.
        return ScheduledCounts(None)


def pause_as_json(pause: GroupPause) -> dict[str, Any]:
    """Return a pause for --json."""
    until_ms = pause.until_ms if pause.HasField("until_ms") else None
    return {"principal": pause.principal, "since_ms": pause.since_ms, "until_ms": until_ms}


def _counts(figures: QueueFigures) -> dict[str, int | None]:
    return {
        "ready": figures.ready if figures.HasField("ready") else None,
        "retries": figures.retries if figures.HasField("retries") else None,
        "in_progress": figures.in_progress if figures.HasField("in_progress") else None,
    }


def _counts_text(counts: dict[str, int | None]) -> str:
    nouns = (("ready job", "ready jobs"), ("waiting retry", "waiting retries"), ("job in progress", "jobs in progress"))
    return ", ".join(
        f"an unknown number of {plural}" if count is None else counted(count, singular, plural)
        for count, (singular, plural) in zip(counts.values(), nouns, strict=True)
    )
