"""Shell completion for topics and groups, from the cluster that the command line names."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Annotated, Any

import typer

from ottla.errors import OttlaError

COMPLETION_S = 1.0
"""How long completion waits for a cluster."""


def topic_names(context: typer.Context, incomplete: str) -> list[str]:
    """Return all topic names, or none if no cluster responds in time."""

    async def names(admin: Any) -> list[str]:
        return [topic.name for topic in await admin.topics()]

    return _completed(context, incomplete, names)


def group_names(context: typer.Context, incomplete: str) -> list[str]:
    """Return all group names, or none if no cluster responds in time."""

    async def names(admin: Any) -> list[str]:
        return [group.group_id for group in await admin.groups()]

    return _completed(context, incomplete, names)


def _completed(
    context: typer.Context, incomplete: str, names: Callable[[Any], Coroutine[Any, Any, list[str]]]
) -> list[str]:
    from ottla.client.admin import Admin

    async def work() -> list[str]:
        async with asyncio.timeout(COMPLETION_S), Admin(context.params.get("bootstrap")) as admin:
            return await names(admin)

    try:
        return [name for name in asyncio.run(work()) if name.startswith(incomplete)]
    except OttlaError, TimeoutError:
        return []


Group = Annotated[str, typer.Argument(metavar="GROUP", autocompletion=group_names)]
Topic = Annotated[str, typer.Argument(metavar="TOPIC", autocompletion=topic_names)]
