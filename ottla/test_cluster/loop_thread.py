"""An event loop in its own thread, for programs with another event loop or none."""

import asyncio
import os
import threading
from collections.abc import Coroutine
from concurrent.futures import Future
from typing import Any

from ottla.client.errors import ForkedError
from ottla.errors import ErrorCode, OttlaError


class EndedError(OttlaError):
    """The cluster has ended, but the program still uses an object that belongs to it."""

    code = ErrorCode.BROKER_NOT_AVAILABLE


class LoopThread:
    """Runs coroutines for other threads, until `stop_thread`."""

    def __init__(self, loop: asyncio.AbstractEventLoop, name: str) -> None:
        """Start the thread, which owns the loop from now on."""
        self._loop = loop
        self._loop.set_exception_handler(_report_error)
        self._ended = False
        self._process = os.getpid()
        self._thread = threading.Thread(target=self._run_loop, name=name, daemon=True)
        self._thread.start()

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine and block this thread until it ends. Raises its errors, EndedError, ForkedError."""
        __tracebackhide__ = True
        future = self.submit(work)
        try:
            return future.result()
        except OttlaError as error:
            # The message says what is wrong. The traceback through the nodes' thread does not help the caller.
            raise error.with_traceback(None) from error.__cause__
        except BaseException:
            # Ctrl-C or the time limit of a test: the result is not needed any more.
            future.cancel()
            raise

    async def run_beside[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine and await it in another event loop, of asyncio or trio."""
        future = self.submit(work)
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            import trio

            try:
                result: T = await trio.to_thread.run_sync(future.result, abandon_on_cancel=True)
            except trio.Cancelled:
                future.cancel()
                raise
            return result
        return await asyncio.wrap_future(future)

    def submit[T](self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Schedule a coroutine. Raises EndedError, ForkedError."""
        __tracebackhide__ = True
        try:
            if os.getpid() != self._process:
                raise ForkedError(
                    "this cluster object belongs to the process that this one was forked from; use the cluster's "
                    "addresses here"
                )
            if self._ended:
                raise EndedError(
                    "this cluster has ended; use it within its `with` block, or within the test that got it"
                )
        except OttlaError:
            work.close()
            raise
        assert threading.current_thread() is not self._thread, "it would wait for itself"
        return asyncio.run_coroutine_threadsafe(work, self._loop)

    def stop_thread(self) -> None:
        """Stop the loop and end the thread."""
        if self._ended:
            return
        self._ended = True
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()

    def _run_loop(self) -> None:
        asyncio.set_event_loop(self._loop)
        try:
            self._loop.run_forever()
            self._loop.run_until_complete(self._loop.shutdown_asyncgens())
            self._loop.run_until_complete(self._loop.shutdown_default_executor())
        finally:
            self._loop.close()


def _report_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Report unhandled errors, except those of gRPC's poller in a process with several loops (grpc/grpc#25364)."""
    if not isinstance(context.get("exception"), BlockingIOError):
        loop.default_exception_handler(context)
