"""The sender of an HTTP request: receives its body, and detects when it disconnects."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from typing import Any

import h11

from ottla.cluster.limits.body_budget import BodyBudget
from ottla.cluster.limits.item_limits import TooManyItemsError
from ottla.cluster.limits.request_progress import PROGRESS_CHECK_S, PROGRESS_DEADLINE_S
from ottla.cluster.limits.send_budget import Reservation, SendBudget
from ottla.cluster.listeners.http.errors import BusyError
from ottla.cluster.listeners.http.response_writer import ResponseWriter
from ottla.cluster.security.caller import Caller
from ottla.common.concurrency import wait_for_futures

READ_BYTES = 16 << 10
CONTINUE = h11.InformationalResponse(status_code=100, headers=[], reason=b"Continue")


class HttpPeerError(Exception):
    """The client has disconnected, is too slow, or does not speak HTTP."""


class HttpPeer:
    """The client of one request."""

    def __init__(
        self,
        http: h11.Connection,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        caller: Caller,
        budget: BodyBudget,
        unsent: SendBudget,
        response: ResponseWriter,
    ) -> None:
        """A handler that streams its response writes it to `response`."""
        self.response = response
        self.caller = caller
        """A login sets the principal before the body is read, because the body counts for it until `forget`."""
        self.session: Callable[[], AbstractAsyncContextManager[None]] = nullcontext
        """Cancels a block when the user of the request loses its password. A login sets it."""
        self._http = http
        self._reader = reader
        self._writer = writer
        self._budget = budget
        self._unsent = unsent
        self._held_bytes = 0
        self.sending = False
        """Whether a part of the body is still missing."""

    @property
    def transport(self) -> asyncio.BaseTransport:
        """The client's connection."""
        return self._writer.transport

    def reserve_response(self) -> Reservation:
        """Return an empty reservation in the listener's budget for responses."""
        return self._unsent.reserve(self.caller.principal, self._writer)

    async def body(self, max_bytes: int, declared: str) -> bytearray:
        """Return the whole body. `declared` is its Content-Length, or empty. Raises HttpPeerError, TooManyItemsError,
        BusyError.
        """
        # h11 has already checked that this is a number.
        if int(declared or 0) > max_bytes:
            raise TooManyItemsError(_too_long(max_bytes))
        if self._http.they_are_waiting_for_100_continue:
            self._writer.write(self._http.send(CONTINUE) or b"")
        self.sending = True
        try:
            return await self._receive_body(max_bytes)
        except (h11.RemoteProtocolError, OSError) as error:
            raise HttpPeerError(str(error)) from None
        finally:
            self.sending = False

    async def _receive_body(self, max_bytes: int) -> bytearray:
        body = bytearray()
        while True:
            event = self._http.next_event()
            if event is h11.NEED_DATA:
                self._http.receive_data(await self._read_before_deadline())
            elif isinstance(event, h11.Data):
                body += event.data
                if len(body) > max_bytes:
                    raise TooManyItemsError(_too_long(max_bytes))
                if not self._budget.resize_body(self.caller.principal, self._held_bytes, len(body)):
                    raise BusyError("this node is receiving too many long requests")
                self._held_bytes = len(body)
            else:
                return body

    async def _read_before_deadline(self) -> bytes:
        silent_s = 0.0
        while silent_s <= PROGRESS_DEADLINE_S:
            with suppress(TimeoutError):
                async with asyncio.timeout(PROGRESS_CHECK_S):
                    return await self._reader.read(READ_BYTES)
            silent_s += PROGRESS_CHECK_S
        raise HttpPeerError(f"the next byte of the body did not arrive within {PROGRESS_DEADLINE_S:g} s")

    async def unless_disconnected[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Return the result of `work`. If the client disconnects, cancel `work` and raise HttpPeerError."""
        # No task group: it would wrap the errors of `work` in an ExceptionGroup. Both tasks are awaited below.
        tasks = working, _ = asyncio.create_task(work), asyncio.create_task(self._wait_for_disconnect())  # noqa: TID251
        try:
            await wait_for_futures(tasks, until_first=True)
        finally:
            for task in tasks:
                task.cancel()
            await wait_for_futures(tasks)
        if working.cancelled():
            raise HttpPeerError("the client has disconnected")
        return working.result()

    async def _wait_for_disconnect(self) -> None:
        """Wait until the client closes the connection. Data that it sends meanwhile belongs to its next request."""
        try:
            while data := await self._reader.read(READ_BYTES):
                self._http.receive_data(data)
                if len(self._http.trailing_data[0]) > READ_BYTES:
                    # The client sends requests without waiting for answers, so it is still connected.
                    await asyncio.get_running_loop().create_future()
        except OSError:
            return

    def forget(self) -> None:
        """Stop counting the body of an answered request."""
        self._budget.resize_body(self.caller.principal, self._held_bytes, 0)
        self._held_bytes = 0


def _too_long(max_bytes: int) -> str:
    return f"the body exceeds the maximum of {max_bytes} bytes: split it into several requests"
