"""Runs the asynchronous work of a command."""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Coroutine
from typing import TYPE_CHECKING, Any

from ottla.cli.exits import guarded
from ottla.cli.terminal import echo

if TYPE_CHECKING:
    from ottla.client.admin import Admin


MAX_WAIT_S = 2.0


def run[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a command. Errors become one line on standard error and exit code 1."""
    return guarded(lambda: asyncio.run(work))


def ask[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a short query. If it takes long, tell a user at a terminal that it is still waiting."""

    async def work_with_notice() -> T:
        notice = asyncio.get_running_loop().call_later(MAX_WAIT_S, _still_waiting)
        try:
            return await work
        finally:
            notice.cancel()

    return run(work_with_notice())


async def with_admin[T](bootstrap: str, work: Callable[[Admin], Awaitable[T]]) -> T:
    """Return the result of some requests to a cluster."""
    from ottla.client.admin import Admin

    async with Admin(bootstrap) as admin:
        return await work(admin)


def run_admin[T](bootstrap: str, work: Callable[[Admin], Awaitable[T]]) -> T:
    """Run a command with an admin client."""
    return run(with_admin(bootstrap, work))


def ask_admin[T](bootstrap: str, work: Callable[[Admin], Awaitable[T]]) -> T:
    """Run a short request with an admin client."""
    return ask(with_admin(bootstrap, work))


def _still_waiting() -> None:
    if sys.stderr.isatty():
        echo("ottla: no response yet, still waiting (press Ctrl-C to stop)", err=True)
