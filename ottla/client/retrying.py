"""Retries requests to partition leaders while the leaders change."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import ClientError

T = TypeVar("T")

MAX_WAIT_S = 5.0
PAUSE_S = 0.05


async def retry_while_unavailable(view: ClusterView, topics: Sequence[str], ask: Callable[[], Awaitable[T]]) -> T:
    """Return the first successful result, after retries with new metadata for temporary errors. Raises the last
    error.
    """
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + MAX_WAIT_S
    while True:
        try:
            return await ask()
        except ClientError as error:
            if not error.retriable or loop.time() > deadline_s:
                raise
        await asyncio.sleep(PAUSE_S)
        await view.refresh(topics)
