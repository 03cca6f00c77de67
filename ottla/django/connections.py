"""Closes Django's database connections around a handler, so that a broken or old one is not used again."""

import threading
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.db import close_old_connections, connections, reset_queries
from django.db.backends.base.base import BaseDatabaseWrapper

_idle: dict[threading.Thread, Sequence[BaseDatabaseWrapper]] = {}
"""The connections of the threads that run no handler at the moment. A thread's id could be reused."""
_idle_lock = threading.Lock()


@contextmanager
def request() -> Iterator[None]:
    """Do what Django does around a WSGI request. The thread keeps its connection for CONN_MAX_AGE."""
    with _idle_lock:
        if _idle.pop(threading.current_thread(), None) is None:
            _close([thread for thread in _idle if not thread.is_alive()])
    reset_queries()
    close_old_connections()
    try:
        yield
    finally:
        close_old_connections()
        with _idle_lock:
            _idle[threading.current_thread()] = connections.all(initialized_only=True)


def close_idle() -> None:
    """Close the connections of this thread and of idle ones. They would keep Django from dropping a test database."""
    connections.close_all()
    with _idle_lock:
        _close(list(_idle))


def _close(threads: Sequence[threading.Thread]) -> None:
    for thread in threads:
        for connection in _idle.pop(thread):
            connection.inc_thread_sharing()
            try:
                connection.close()
            finally:
                connection.dec_thread_sharing()


@asynccontextmanager
async def async_request() -> AsyncIterator[None]:
    """Give the queries of a call a thread of their own, as Django does for an ASGI request."""
    async with ThreadSensitiveContext():
        try:
            yield
        finally:
            # The thread ends here, so CONN_MAX_AGE cannot apply.
            await sync_to_async(connections.close_all)()
