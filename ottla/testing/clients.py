"""Creates Ottla's clients for tests, and starts and stops them in the test's event loop."""

import asyncio
import functools
import inspect
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from ottla.test_cluster.cluster import Cluster

CLIENTS = pytest.StashKey[list[Any]]()


@contextmanager
def client(item: pytest.Item, kind: str, cluster: Cluster, **settings: Any) -> Iterator[Any]:
    """Return a client for a test: an asyncio client for a coroutine, which `enclose` starts, otherwise a blocking one.

    In a secure cluster it is logged in as the admin.
    """
    if not cluster.grpc:
        pytest.skip("Ottla's clients need an Ottla cluster; this one has only Kafka listeners")
    from ottla.client.channels import brokers

    bootstrap = cluster.user("admin").config if cluster.is_secure else cluster.grpc
    if inspect.iscoroutinefunction(getattr(item, "obj", None)):
        import ottla

        with brokers():
            instance = getattr(ottla, kind)(bootstrap, **settings)
        item.stash.setdefault(CLIENTS, []).append(instance)
        yield instance
    else:
        import ottla.sync

        with brokers():
            opened = getattr(ottla.sync, kind)(bootstrap, **settings)
        with opened as instance:
            yield instance


def enclose(item: pytest.Item) -> None:
    """Start and stop a coroutine's clients in its own event loop."""
    clients = item.stash.get(CLIENTS, None)
    if clients:
        item.obj = _with_clients(clients, item.obj)  # type: ignore[attr-defined]  # a Function


def _with_clients(clients: list[Any], test: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(test)
    async def enclosed(*arguments: Any, **fixtures: Any) -> None:
        if not _in_asyncio():
            pytest.fail(
                "Ottla's async clients need asyncio, but this test uses another event loop: use the "
                "blocking ones of ottla.sync in a thread",
                pytrace=False,
            )
        async with AsyncExitStack() as stack:
            for client in clients:
                await stack.enter_async_context(client)
            await test(*arguments, **fixtures)

    return enclosed


def _in_asyncio() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
