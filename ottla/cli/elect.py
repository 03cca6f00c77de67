"""`ottla topics elect`: preferred and unclean leader elections."""

from collections.abc import Sequence
from typing import Annotated, Any

import typer

from ottla.cli import exits, params, reports, runner
from ottla.cli.completion import topic_names
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.errors import ErrorCode


def elect(
    partition: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="TOPIC[:PARTITION]",
            help="Default: every partition that needs an election.",
            autocompletion=topic_names,
        ),
    ] = None,
    unclean: Annotated[
        bool,
        typer.Option(
            "--unclean",
            help="Elect the running replica with the most complete log, even if it lacks acknowledged records. THESE "
            "RECORDS ARE LOST.",
        ),
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Elect the preferred leaders now. With --unclean, elect leaders for partitions without an eligible replica.

    Examples: ottla topics elect; ottla topics elect orders; ottla topics elect --unclean risky:0

    Exit code 1 if an election failed. An unnecessary election is not a failure.
    """
    named = [_parse(text) for text in partition or []]

    rows = runner.run_admin(bootstrap, lambda admin: _elect(admin, named, unclean=unclean, yes=yes))
    if json:
        reports.print_json(rows)
    elif not rows:
        echo("no partition needs an election")
    else:
        reports.print_table(
            ["PARTITION", "LEADER", "RESULT"],
            [(f"{row['topic']}-{row['partition']}", row["leader"], row["error"] or row["result"]) for row in rows],
        )
    if any(row["result"] == "failed" for row in rows):
        raise typer.Exit(1)


async def _elect(
    admin: Admin, named: Sequence[tuple[str, int | None]], *, unclean: bool, yes: bool
) -> list[dict[str, Any]]:
    topics = await admin.topics(sorted({topic for topic, _ in named}))
    whole = {topic for topic, number in named if number is None}
    single = [(topic, number) for topic, number in named if number is not None]
    needing = [
        (topic.name, partition.partition)
        for topic in topics
        for partition in topic.partitions
        if (partition.leader_id < 0 if unclean else partition.leader_id != partition.replicas[0])
        and (not named or topic.name in whole)
    ]
    partitions = list(dict.fromkeys(single + needing))
    if not partitions:
        return []
    if unclean and not yes:
        _confirm(partitions)
    return [_row(election) for election in await admin.elect_leaders(partitions, unclean=unclean)]


def _confirm(partitions: Sequence[tuple[str, int]]) -> None:
    names = ", ".join(f"{topic}-{number}" for topic, number in partitions)
    echo(f"Unclean election in {names}: records that only the dead replicas hold are permanently lost.", err=True)
    exits.fail_unless_confirmed("an unclean election")


def _row(election: Any) -> dict[str, Any]:
    if election.error.code == ErrorCode.ELECTION_NOT_NEEDED:
        result = "not needed"
    else:
        result = "failed" if election.error.message else "elected"
    return {
        "topic": election.topic,
        "partition": election.partition,
        "leader": election.leader_id if result == "elected" else None,
        "result": result,
        "error": election.error.message or None,
    }


def _parse(text: str) -> tuple[str, int | None]:
    topic, colon, number = text.partition(":")
    if not colon:
        return topic, None
    if not number.isdigit() or not topic:
        raise typer.BadParameter(f"{text!r} is invalid; write orders or orders:0")
    return topic, int(number)
