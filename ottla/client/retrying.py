"""Retries requests to partition leaders while the leaders change."""

from collections.abc import Awaitable, Callable, Sequence

from ottla.client.cluster_view import ClusterView
from ottla.common.backoff import Backoff

MAX_WAIT_S = 5.0
PAUSE_S = 0.05


async def retry_while_unavailable[T](view: ClusterView, topics: Sequence[str], ask: Callable[[], Awaitable[T]]) -> T:
    """Return the first successful result, after retries with new metadata for temporary errors. Raises the last
    error.
    """
    return await Backoff(PAUSE_S).retry(ask, MAX_WAIT_S, before_retry=lambda _: view.refresh(topics))
