"""`ottla topics copy`: copies the records of a topic to a new one."""

from typing import TYPE_CHECKING, Annotated

import typer

from ottla.cli import params, reports, runner, waits
from ottla.cli.completion import topic_names
from ottla.cli.terminal import echo
from ottla.common.wording import counted

if TYPE_CHECKING:
    from ottla.client.topic_copy import CopyResult


def copy(
    source: Annotated[str, typer.Argument(metavar="SOURCE", help="The topic to read.", autocompletion=topic_names)],
    target: Annotated[str, typer.Argument(metavar="TARGET", help="A topic that does not exist, or is empty.")],
    partitions: Annotated[
        int | None, typer.Option(min=1, help="The number of partitions of the target. Default: as in the source.")
    ] = None,
    by_key: Annotated[
        bool, typer.Option("--by-key", help="Put each record into the partition of its key, wherever it was.")
    ] = False,
    leave_scheduled: Annotated[
        bool, typer.Option("--leave-scheduled", help="Copy although records are scheduled. They appear in the source.")
    ] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Copy the committed records of a topic. Stop the source's producers first.

    Records keep their partitions if the target has as many, and the source has never gained any. Otherwise they are
    placed by key. A new target gets the source's settings. Example: ottla topics copy seats seats-2 --partitions 12
    """
    from ottla.cli.producing import say_why_it_waits
    from ottla.client.topic_copy import TopicCopy

    echo(f"The offsets of groups, the ACLs and the masking rules of {source} are not copied.", err=True)

    async def work() -> CopyResult:
        with waits.progress_bar(f"copying {source}", 1) as advance:
            topic_copy = TopicCopy(bootstrap, source, target, advance, say_why_it_waits)
            return await topic_copy.run(partitions, by_key=by_key, leave_scheduled=leave_scheduled)

    result = runner.run(work())
    settings = "" if result.is_created else ", which keeps its own settings"
    lines = [
        f"copied {counted(result.records, 'record')} to {counted(result.partitions, 'partition')} of {target}{settings}"
    ]
    if result.misplaced:
        consequence = (
            "Those keys have moved, and their order is a guess by their timestamps. Let all producers use that "
            "partitioner: in librdkafka, set partitioner=murmur2_random."
            if result.is_by_key
            else "They have kept their partitions, which suits producers with another partitioner. To move them, as a "
            "Table needs it, copy with --by-key."
        )
        records = counted(result.misplaced, "record")
        lines.append(f"{records} lay outside the partition that Ottla and Java choose for the key. {consequence}")
    reports.report(json, {"source": source, "target": target, **result._asdict()}, *lines)
