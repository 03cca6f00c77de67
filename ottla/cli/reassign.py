"""`ottla topics reassign` and `ottla topics reassignments`: move replicas between brokers, and show the progress."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Annotated, Any

import typer

from ottla.cli import params, reports, runner, waits
from ottla.cli.completion import topic_names
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.client.maintenance.reassignment_plan import plan_moves

POLL_S = 0.2
Moves = dict[tuple[str, int], list[int]]


def reassign(
    topic: Annotated[
        str,
        typer.Argument(
            metavar="TOPIC",
            help="The topic to move. With --move-off or --replication-factor, omit it to select all topics.",
            autocompletion=topic_names,
        ),
    ] = "",
    partition: Annotated[int | None, typer.Option("--partition", "-p", min=0, help="The partition to move.")] = None,
    replicas: Annotated[
        str, typer.Option("--replicas", metavar="4,2,3", help="The new replicas, with the preferred leader first.")
    ] = "",
    cancel: Annotated[bool, typer.Option("--cancel", help="Cancel the ongoing move of --partition.")] = False,
    move_off: Annotated[
        list[int] | None,
        typer.Option("--move-off", metavar="NODE", help="Move all replicas away from this node. Can be repeated."),
    ] = None,
    replication_factor: Annotated[
        int | None,
        typer.Option(
            "--replication-factor",
            metavar="COUNT",
            min=1,
            help="Change the number of replicas. Existing replicas stay where possible.",
        ),
    ] = None,
    wait: Annotated[
        bool, typer.Option("--wait", help="Wait until the moves are complete. They continue after Ctrl-C.")
    ] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Move partitions to other brokers. The new replicas catch up and join the ISR before the old ones are removed.

    Examples: ottla topics reassign orders --partition 1 --replicas 4,2,3; ottla topics reassign --move-off 1 --wait;
    ottla topics reassign --replication-factor 3 --wait

    `ottla topics reassignments` shows the progress. Exit code 1 if a move was rejected.
    """
    moves = _explicit_move(topic, partition, replicas, cancel=cancel)
    if (moves is not None) + bool(move_off) + (replication_factor is not None) != 1:
        raise typer.BadParameter(
            "use TOPIC, --partition and one of --replicas and --cancel; or --move-off NODE; or --replication-factor "
            "COUNT"
        )

    async def work(admin: Admin) -> list[dict[str, Any]]:
        planned = moves is None
        to_start = await plan_moves(admin, topic, move_off or [], replication_factor) if planned else moves
        rows = await start_moves(admin, to_start or {})
        if wait:
            await wait_for_moves(admin, await _awaited(admin, rows, topic, planned=planned))
        return rows

    rows = runner.run_admin(bootstrap, work) if wait else runner.ask_admin(bootstrap, work)
    _show(rows, cancel=cancel, waited=wait, json=json)
    if any(row["error"] for row in rows):
        raise typer.Exit(1)


def _explicit_move(topic: str, partition: int | None, replicas: str, *, cancel: bool) -> Moves | None:
    """Return the move that the options describe, or None."""
    if partition is None and not replicas and not cancel:
        return None
    if not topic or partition is None or bool(replicas) == cancel:
        raise typer.BadParameter("use TOPIC, --partition and one of --replicas and --cancel")
    return {(topic, partition): _ids(replicas)}


async def start_moves(admin: Admin, moves: Moves) -> list[dict[str, Any]]:
    """Start moves. Returns a row for each, with the reason if it was rejected."""
    responses = await admin.reassign_many(moves) if moves else []
    return [
        {
            "topic": response.topic,
            "partition": response.partition,
            "replicas": moves[response.topic, response.partition],
            "error": response.error.message or None,
        }
        for response in responses
    ]


async def _awaited(
    admin: Admin, rows: Sequence[Mapping[str, Any]], topic: str, *, planned: bool
) -> set[tuple[str, int]]:
    """Return the moves to wait for, including earlier ones that the plan took into account."""
    waited_for = {(row["topic"], row["partition"]) for row in rows if not row["error"]}
    if planned:
        waited_for |= {
            (row["topic"], row["partition"]) for row in await ongoing_moves(admin) if topic in ("", row["topic"])
        }
    return waited_for


def _show(rows: Sequence[Mapping[str, Any]], *, cancel: bool, waited: bool, json: bool) -> None:
    if json:
        reports.print_json(rows)
        return
    for row in rows:
        name = f"{row['topic']}-{row['partition']}"
        if row["error"]:
            echo(f"ottla: {row['error']}", err=True)
        elif cancel:
            echo(f"{name}: the move is cancelled")
        else:
            done = "is on" if waited else "moves to"
            echo(f"{name} {done} {reports.id_list(row['replicas'])}")
    if not rows:
        echo("nothing to move")
    elif not cancel and not waited and not all(row["error"] for row in rows):
        echo("`ottla topics reassignments` shows the progress")


def reassignments(bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP, json: params.Json = False) -> None:
    """Show ongoing moves, and which new replicas have caught up."""
    rows = runner.ask_admin(bootstrap, ongoing_moves)
    if json:
        reports.print_json(rows)
    elif not rows:
        echo("no ongoing moves")
    else:
        reports.print_table(
            ["PARTITION", "REPLICAS", "ADDING", "REMOVING", "CAUGHT UP"],
            [
                (
                    f"{row['topic']}-{row['partition']}",
                    reports.id_list(row["replicas"]),
                    reports.id_list(row["adding"]) or "-",
                    reports.id_list(row["removing"]) or "-",
                    f"{len(row['caught_up'])} of {len(row['adding'])}",
                )
                for row in rows
            ],
        )


async def ongoing_moves(admin: Admin) -> list[dict[str, Any]]:
    """Return the ongoing moves from the topics, which unlike the list of reassignments include the ISR."""
    return [
        {
            "topic": topic.name,
            "partition": partition.partition,
            "replicas": list(partition.replicas),
            "adding": list(partition.adding_replicas),
            "removing": list(partition.removing_replicas),
            "caught_up": [broker for broker in partition.adding_replicas if broker in partition.isr],
        }
        for topic in await admin.topics()
        for partition in topic.partitions
        if partition.adding_replicas or partition.removing_replicas
    ]


async def wait_for_moves(admin: Admin, waited_for: set[tuple[str, int]]) -> None:
    """Wait, with a progress bar, until these partitions no longer move."""
    with waits.progress_bar("moving", len(waited_for)) as progress:
        left = waited_for
        while left:
            moving = {(row["topic"], row["partition"]) for row in await ongoing_moves(admin)}
            progress(len(left - moving))
            left = left & moving
            if left:
                await asyncio.sleep(POLL_S)


def _ids(text: str) -> list[int]:
    try:
        return [int(node_id) for node_id in text.split(",") if node_id]
    except ValueError:
        raise typer.BadParameter(f"{text!r} is not a list of node ids such as 4,2,3", param_hint="--replicas") from None
