"""`ottla retries`: shows the records that wait for a retry, retries them now, or gives them up."""

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ottla.cli import exits, params, reports, runner
from ottla.cli.completion import Group, topic_names
from ottla.cli.terminal import echo
from ottla.common.wording import counted

if TYPE_CHECKING:
    from ottla.dead_letters.pending_retries import PendingRetries, PendingRetry

GIVE_UP_WAIT_S = 5.0

app = typer.Typer(
    no_args_is_help=True,
    help="Show a group's records that are waiting for a retry, retry them now, or give up on them.",
)

Number = Annotated[int, typer.Argument(metavar="NUMBER", help="The offset from `ottla retries list`.", min=0)]
Numbers = Annotated[
    list[int] | None, typer.Argument(metavar="NUMBER", help="Default: the first waiting record of each key.", min=0)
]
Topic = Annotated[str, typer.Option("--topic", help="Only records of this topic.", autocompletion=topic_names)]
Partition = Annotated[int, typer.Option("--partition", help="Only records of this partition.")]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]


@app.command(name="list")
def list_(
    group: Group,
    topic: Topic = "",
    partition: Partition = -1,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """List the first waiting record of each key, with its last failure. Later records of the key wait for it.

    Example: ottla retries list billing
    """
    from ottla.cli.handlers import retries_output
    from ottla.dead_letters.pending_retries import pending_retries

    async def work() -> list[PendingRetry]:
        async with pending_retries(group, bootstrap) as retries:
            return await _find(retries, None, topic, partition)

    waiting, now_ms = runner.ask(work()), time.time_ns() // 1_000_000
    if json:
        reports.print_json([retries_output.facts(retry) for retry in waiting])
    else:
        retries_output.print_list(group, waiting, now_ms)


@app.command()
def show(
    group: Group,
    number: Number,
    topic: Topic = "",
    partition: Partition = -1,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show a waiting record: its attempts, its last failure, and its content.

    Example: ottla retries show billing 17
    """
    from ottla.cli.handlers import retries_output
    from ottla.dead_letters.pending_retries import pending_retries

    async def work() -> Any:
        async with pending_retries(group, bootstrap) as retries:
            (retry,) = await _find(retries, [number], topic, partition)
            return retry, await retries.record(retry)

    (retry, record), now_ms = runner.ask(work()), time.time_ns() // 1_000_000
    if json:
        reports.print_json(retries_output.facts(retry, record))
    else:
        echo("\n".join(retries_output.format_retry(retry, record, now_ms)))


@app.command(name="retry-now")
def retry_now(
    group: Group,
    number: Numbers = None,
    topic: Topic = "",
    partition: Partition = -1,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Retry records immediately instead of when they are due, even during an outage.

    Example: ottla retries retry-now billing
    """
    from ottla.dead_letters.pending_retries import pending_retries

    async def work() -> int:
        async with pending_retries(group, bootstrap) as retries:
            selected = await _find(retries, number, topic, partition)
            await retries.retry_now(selected)
            return len(selected)

    count = runner.run(work())
    reports.report(
        json, {"retried": count}, f"{counted(count, 'record')} of group {group} retried now, if an app is running"
    )


@app.command(name="give-up")
def give_up(
    group: Group,
    number: Numbers = None,
    topic: Topic = "",
    partition: Partition = -1,
    yes: Yes = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Turn waiting records into dead letters, without further attempts. Later records of their keys are then processed.

    Example: ottla retries give-up billing 17
    """
    from ottla.dead_letters.pending_retries import pending_retries

    async def work() -> tuple[int, list[PendingRetry]]:
        async with pending_retries(group, bootstrap) as retries:
            selected = await _find(retries, number, topic, partition)
            if len(selected) > 1 and not yes:
                _confirm(group, len(selected))
            await retries.give_up(selected)
            return len(selected), await retries.still_waiting(selected, GIVE_UP_WAIT_S)

    count, waiting = runner.run(work())
    done = count - len(waiting)
    lines = [f"{counted(done, 'record')} of group {group} given up: see `ottla dead-letters list`"]
    if waiting:
        topics = ", ".join(sorted({retry.topic_partition.topic for retry in waiting}))
        lines.append(
            f"{counted(len(waiting), 'record')} not given up yet. The request is stored, and a member of the group "
            f"carries it out when it reads {topics}. If no handler listens there any more, run one that raises "
            "DeadLetter"
        )
    reports.report(json, {"given_up": done, "requested": len(waiting)}, *lines)


async def _find(
    retries: PendingRetries, numbers: Sequence[int] | None, topic: str, partition: int
) -> list[PendingRetry]:
    """Return the matching records; with numbers, exactly one for each. Raises RetryNotFoundError."""
    from ottla.dead_letters.errors import RetryNotFoundError

    matching = [
        retry
        for retry in await retries.find()
        if topic in ("", retry.topic_partition.topic) and partition in (-1, retry.topic_partition.partition)
    ]
    if not numbers:
        return matching
    named = [retry for number in numbers for retry in matching if retry.offset == number]
    for number in numbers:
        places = [
            f"{retry.topic_partition.topic}-{retry.topic_partition.partition}"
            for retry in named
            if retry.offset == number
        ]
        if not places:
            raise RetryNotFoundError(f"no key waits for a retry of record {number}; `ottla retries list` shows them")
        if len(places) > 1:
            raise RetryNotFoundError(
                f"record {number} waits in {' and in '.join(places)}: choose one with --topic and --partition"
            )
    return named


def _confirm(group: str, count: int) -> None:
    echo(f"{counted(count, 'record')} of group {group} will be moved to the dead letters.", err=True)
    exits.fail_unless_confirmed()
