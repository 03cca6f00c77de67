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
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Copy the committed records of a topic, each to the partition of its key. Stop the source's producers first.

    A new target gets the source's settings. Example: ottla topics copy seats seats-2 --partitions 12
    """
    from ottla.cli.producing import say_why_it_waits
    from ottla.client.topic_copy import TopicCopy

    echo(f"The offsets of groups, the ACLs and the masking rules of {source} are not copied.", err=True)

    async def work() -> CopyResult:
        with waits.progress_bar(f"copying {source}", 1) as advance:
            return await TopicCopy(bootstrap, source, target, advance, say_why_it_waits).run(partitions)

    result = runner.run(work())
    settings = "" if result.is_created else ", which keeps its own settings"
    lines = [
        f"copied {counted(result.records, 'record')} to {counted(result.partitions, 'partition')} of {target}{settings}"
    ]
    if result.misplaced:
        lines.append(
            f"{counted(result.misplaced, 'record')} lay outside the partition of the key. The order of those keys is a "
            "guess by their timestamps."
        )
    reports.report(json, {"source": source, "target": target, **result._asdict()}, *lines)
