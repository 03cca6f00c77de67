"""`ottla cluster scrub` and `ottla cluster accept-loss`: find damaged records, and give up those without a copy."""

import re
from typing import Annotated

import typer

from ottla.cli import params, reports, runner, waits
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.client.repair import REPAIR_WAIT_S, DamageSurvey, find_damage, scrub_cluster
from ottla.common.wording import counted
from ottla.v1.admin_pb2 import ScrubResponse


def scrub(bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP, json: params.Json = False) -> None:
    """Read all logs of all nodes now, and repair damaged records from other replicas. Exit code 0 if all are intact.

    Each node also does this automatically, once a week (log.scrub.interval.ms). It reads at most
    log.scrub.max.bytes.per.second, which `ottla cluster configs` can change at runtime. The nodes continue if you
    interrupt this command.
    """
    responses, survey = runner.run_admin(bootstrap, _scrub)
    problems = survey.problems() + [
        f"node {node_id} could not read or compare {counted(response.skipped_logs, 'log')}: its log says why"
        for node_id, response in responses.items()
        if response.skipped_logs
    ]
    if json:
        reports.print_json({"ok": not problems, "nodes": sorted(responses), "problems": problems})
    elif not problems:
        echo(f"the logs of {counted(len(responses), 'node')} were read, and are intact now")
    else:
        for problem in problems:
            echo(f"ottla: {problem}", err=True)
    if problems:
        raise typer.Exit(1)


async def _scrub(admin: Admin) -> tuple[dict[int, ScrubResponse], DamageSurvey]:
    with waits.share_bar("reading all logs") as show:
        responses = await scrub_cluster(admin, show)
    with waits.waiting("waiting for repairs"):
        survey = await find_damage(admin, REPAIR_WAIT_S)
    # A node that has come back meanwhile has not been scrubbed.
    unread = {broker.node_id for broker in (await admin.describe_cluster()).brokers} - responses.keys()
    return responses, survey._replace(silent=sorted(unread.union(survey.silent)))


def accept_loss(
    topic: Annotated[str, typer.Argument(metavar="TOPIC", help="The topic with the damaged records.")],
    partition: Annotated[
        int, typer.Option(min=0, max=2**31 - 1, metavar="N", help="The partition with the damaged records.")
    ],
    offsets: Annotated[
        str,
        typer.Option(metavar="FIRST-LAST", help="The damaged offsets, exactly as `ottla cluster check` prints them."),
    ],
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Accept the loss of damaged records that have no intact copy on any replica, so that consumers can skip them.

    Every replica must be running, because one that is down may have the records. The damaged bytes stay in a
    `.damaged` file in the leader's log directory. If the records included a tombstone, the key's older value may
    return. If they included a transaction marker, the producer's next marker decides that transaction.
    """
    match = re.fullmatch(r"(\d{1,18})-(\d{1,18})", offsets)
    if match is None:
        raise typer.BadParameter(f"{offsets!r} is not a range such as 120-135", param_hint="--offsets")
    first, last = int(match[1]), int(match[2])
    named = f"offsets {first} to {last} of {topic}-{partition}"
    if not yes and not typer.confirm(f"Give up the records at {named} for good?", err=True):
        raise typer.Exit(1)

    with waits.waiting("rewriting the segment"):
        runner.run_admin(bootstrap, lambda admin: admin.accept_loss(topic, partition, first, last))
    facts = {"topic": topic, "partition": partition, "first_offset": first, "last_offset": last}
    reports.report(json, facts, f"gave up {named}: consumers skip them")
