"""The event loop of the blocking clients."""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from ottla.client.errors import ClientError
from ottla.client.forks import process
from ottla.common.clock import RealTimeLoop


class BackgroundLoop:
    """Runs coroutines of blocking clients in one thread, which starts on first use."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """Return the running loop. Raises ForkedError."""
        process.check()
        with self._lock:
            if self._loop is None or self._thread is None or not self._thread.is_alive():
                # A forked process has no copy of the thread.
                self._loop = RealTimeLoop()
                self._thread = threading.Thread(target=self._loop.run_forever, name="ottla", daemon=True)
                self._thread.start()
            return self._loop

    def run_blocking[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the loop's thread and wait for its result. An interrupt cancels it. Raises ForkedError,
        and ClientError within that thread, which would wait for itself.
        """
        try:
            loop = self.loop
            if threading.current_thread() is self._thread:
                raise ClientError(
                    "a callback or listener of a blocking client cannot call blocking methods, because this would "
                    "block all clients forever; use another thread"
                )
        except ClientError:
            work.close()
            raise
        future = asyncio.run_coroutine_threadsafe(work, loop)
        try:
            return future.result()
        except BaseException:
            future.cancel()
            raise

    def call(self, what: Callable[[], None]) -> None:
        """Call a function in the loop's thread. Within that thread, as in a listener, call it directly."""
        if threading.current_thread() is self._thread:
            what()
        else:
            self.run_blocking(call_in_loop(what))


async def call_in_loop[T](make: Callable[[], T]) -> T:
    """Create an object that must be created in the loop's thread."""
    return make()


background = BackgroundLoop()
"""The loop of all blocking clients of the process: gRPC's asyncio API supports only one loop (grpc/grpc#25364)."""
