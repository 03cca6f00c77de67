"""`ottla transactions`: lists, describes and aborts transactions."""

from collections.abc import Sequence
from typing import Annotated, Any

import typer

from ottla.cli import params, reports, runner
from ottla.cli.terminal import as_line, echo
from ottla.v1.admin_pb2 import DescribedTransaction

app = typer.Typer(no_args_is_help=True, help="List, describe and abort transactions, and find hanging ones.")

ID = typer.Argument(metavar="ID", help="The producer's transactional id.", show_default=False)


@app.command(name="list")
def list_(
    only_open: Annotated[bool, typer.Option("--open", help="Only ids with an open transaction.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show the transactional ids, the oldest open transaction first.

    A transaction is open while it is Ongoing, and in PrepareCommit or PrepareAbort until its markers are written.
    Consumers with read_committed wait at its first record. Ids that begin with __publish/ belong to all-or-nothing
    publishes, which time out within seconds.

    Example: ottla transactions list --open
    """
    transactions = runner.ask_admin(bootstrap, lambda admin: admin.transactions())
    transactions = [transaction for transaction in transactions if transaction.age_ms >= 0 or not only_open]
    if json:
        reports.print_json(list(map(_facts, transactions)))
    else:
        _print_table(transactions)


@app.command()
def describe(
    transactional_id: Annotated[str, ID],
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show the state of a transactional id, and the partitions of its open transaction.

    A partition of __consumer_offsets means that the transaction commits offsets of a group.

    Example: ottla transactions describe payments-1
    """
    transaction = runner.ask_admin(bootstrap, lambda admin: admin.describe_transaction(transactional_id))
    if json:
        partitions = [
            {"topic": topic_partition.topic, "partition": topic_partition.partition}
            for topic_partition in transaction.partitions
        ]
        reports.print_json({**_facts(transaction), "partitions": partitions})
        return
    _print_table([transaction])
    if transaction.partitions:
        echo(
            "partitions: "
            + ", ".join(
                f"{topic_partition.topic}-{topic_partition.partition}" for topic_partition in transaction.partitions
            )
        )


@app.command()
def find_hanging(bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP, json: params.Json = False) -> None:
    """Show the transactions that are open in a partition although no coordinator knows them.

    They never time out, so read_committed consumers and compaction wait until you abort them. They are caused by a loss
    of records, such as an unclean election. The command checks all partitions that have a leader, and fails if a
    coordinator that it needs does not answer.
    """
    hanging = runner.ask_admin(bootstrap, lambda admin: admin.hanging_transactions())
    fields = ("topic", "partition", "start_offset", "producer_id", "age_ms")
    rows = [[getattr(transaction, field) for field in fields] for transaction in hanging]
    if json:
        reports.print_json([dict(zip(fields, row, strict=True)) for row in rows])
    elif rows:
        columns = ["TOPIC", "PARTITION", "START-OFFSET", "PRODUCER", "IDLE-FOR"]
        reports.print_table(columns, [[*row, _seconds(age_ms)] for *row, age_ms in rows])
    else:
        echo("there are no hanging transactions", err=True)


@app.command()
def abort(
    transactional_id: Annotated[str | None, ID] = None,
    topic: Annotated[str | None, typer.Option(help="The topic of a hanging transaction.")] = None,
    partition: Annotated[
        int | None, typer.Option(min=0, max=2**31 - 1, help="The partition of a hanging transaction.")
    ] = None,
    start_offset: Annotated[
        int | None, typer.Option(min=0, max=2**63 - 1, help="The first offset of a hanging transaction.")
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Abort an open transaction, so that consumers skip its records and continue.

    With an ID, the coordinator aborts the transaction in all its partitions and fences the producer, which must be
    restarted. A transaction whose commit is decided cannot be aborted.

    Example: ottla transactions abort payments-1

    A hanging transaction has no id: name it as find-hanging shows it. The leader refuses if it does not hang.

    Example: ottla transactions abort --topic orders --partition 0 --start-offset 42
    """
    if transactional_id is not None and (topic, partition, start_offset) == (None, None, None):
        transaction = runner.ask_admin(bootstrap, lambda admin: admin.describe_transaction(transactional_id))
        name = as_line(f"the transaction of {transactional_id}")
        _confirm(f"Abort {name}, and fence its producer?", yes=yes or transaction.state != "Ongoing")
        runner.ask_admin(bootstrap, lambda admin: admin.abort_transaction(transaction))
        facts = {"transactional_id": transactional_id, "producer_id": transaction.producer_id}
    elif transactional_id is None and topic is not None and partition is not None and start_offset is not None:
        name = f"the transaction at offset {start_offset} of {topic}-{partition}"
        _confirm(f"Abort {name}?", yes=yes)
        runner.ask_admin(bootstrap, lambda admin: admin.abort_hanging_transaction(topic, partition, start_offset))
        facts = {"topic": topic, "partition": partition, "start_offset": start_offset}
    else:
        raise typer.BadParameter("give either an ID, or all of --topic, --partition and --start-offset")
    reports.report(json, facts, f"aborted {name}")


def _confirm(question: str, *, yes: bool) -> None:
    if not yes and not typer.confirm(question, err=True):
        raise typer.Exit(1)


def _facts(transaction: DescribedTransaction) -> dict[str, Any]:
    return {
        "transactional_id": transaction.transactional_id,
        "state": transaction.state,
        "producer_id": transaction.producer_id,
        "producer_epoch": transaction.producer_epoch,
        "age_ms": transaction.age_ms if transaction.age_ms >= 0 else None,
        "timeout_ms": transaction.timeout_ms,
    }


def _print_table(transactions: Sequence[DescribedTransaction]) -> None:
    rows = (_facts(transaction).values() for transaction in transactions)
    reports.print_table(
        ["TRANSACTIONAL-ID", "STATE", "PRODUCER", "EPOCH", "OPEN-FOR", "TIMEOUT"],
        [[*row, _seconds(age_ms), _seconds(timeout_ms)] for *row, age_ms, timeout_ms in rows],
    )


def _seconds(milliseconds: int | None) -> str | None:
    return None if milliseconds is None else f"{milliseconds / 1000:.1f} s"
