"""Sends events and files until they end, the client leaves, its login ends or the node stops.

The events are server-sent events: https://html.spec.whatwg.org/multipage/server-sent-events.html.
"""

import asyncio
import re
from collections.abc import AsyncGenerator

import msgspec

from ottla.cluster.console.routes import Download
from ottla.cluster.console.site.browser_policy import DATA_HEADERS
from ottla.cluster.console.site.compression import GZIP_HEADER, GzipBody
from ottla.cluster.console.site.errors import ApiFailure
from ottla.cluster.console.site.visitor import ConsoleVisitor
from ottla.cluster.listeners.http.open_calls import OpenCalls
from ottla.cluster.listeners.http.peer import HttpPeerError
from ottla.cluster.listeners.http.response_writer import ResponseWriter
from ottla.common.clock import Clock
from ottla.common.concurrency import run_until_first_ends
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError

log = get_logger("console")

TICK_S = 0.9
"""Clients may rely on an event in every second."""
CHECK_LOGIN_S = 1.0
CONTENT_TYPE = "text/event-stream"
_UNBUFFERED = ("X-Accel-Buffering", "no")
"""Without this header, nginx holds events back."""


class EventStream:
    """One response with events. Several tasks may send. All methods raise OSError if the client does not read."""

    def __init__(self, response: ResponseWriter, *, is_compressed: bool) -> None:
        """Send the head of the response."""
        self._response = response
        self._gzip = GzipBody() if is_compressed else None
        self._sending = asyncio.Lock()
        response.send_head(200, CONTENT_TYPE, [*DATA_HEADERS, _UNBUFFERED, *[GZIP_HEADER] * is_compressed])

    async def send_event(self, data: bytes, name: str = "") -> None:
        """Send one line of JSON."""
        await self._send(b"%bdata: %b\n\n" % (f"event: {name}\n".encode() if name else b"", data))

    async def end_stream(self, error: OttlaError | None) -> None:
        """Send the last event: `end`, or `failure` with the error."""
        name, data = (b"end", {}) if error is None else (b"failure", ApiFailure.of_error(error))
        await self._send(b"event: %b\ndata: %b\n\n" % (name, msgspec.json.encode(data)), is_last=True)
        await self._response.send_end()

    async def _send(self, text: bytes, *, is_last: bool = False) -> None:
        async with self._sending:
            if self._gzip is not None:
                text = await self._gzip.compress_part(text, is_last=is_last)
            await self._response.send_part(text)


class StreamedResponse:
    """The response to one request. Its methods raise OSError if the client does not read."""

    def __init__(self, response: ResponseWriter, visitor: ConsoleVisitor, calls: OpenCalls, clock: Clock) -> None:
        """`calls` ends the response when the node stops."""
        self._response = response
        self._visitor = visitor
        self._calls = calls
        self._clock = clock

    async def send_events(self, events: AsyncGenerator[bytes], *, is_compressed: bool) -> None:
        """Send the events, a `tick` with the node's time in every second, and at last `end` or `failure`."""
        stream = EventStream(self._response, is_compressed=is_compressed)
        try:
            await self._calls.finish(
                run_until_first_ends(self._send_ticks(stream), _forward(events, stream), self._watch_login())
            )
        except OttlaError as error:
            await stream.end_stream(error)
        else:
            await stream.end_stream(None)

    async def send_download(self, download: Download) -> None:
        """Send a file. Raises OttlaError if it fails before its first part, and HttpPeerError after that."""
        if not self._response.marks_end:
            raise InvalidRequestError(
                "a download needs HTTP/1.1, because with HTTP/1.0 a file that breaks off would look complete: if nginx "
                "is in between, set `proxy_http_version 1.1`"
            )
        try:
            await self._calls.finish(run_until_first_ends(self._send_file(download), self._watch_login()))
        except OttlaError as error:
            if not self._response.has_begun:
                raise
            log.info("download ended early", principal=self._visitor.caller.principal, reason=str(error))
            # The connection ends without the last chunk, so the client knows that the file is incomplete.
            raise HttpPeerError(str(error)) from None

    async def _send_file(self, download: Download) -> None:
        first = await anext(download.chunks, b"")
        name = re.sub(r"[^A-Za-z0-9._-]", "_", download.file_name)
        attachment = ("Content-Disposition", f'attachment; filename="{name}"')
        self._response.send_head(200, download.content_type, [*DATA_HEADERS, attachment])
        await self._response.send_part(first)
        async for chunk in download.chunks:
            await self._response.send_part(chunk)
        await self._response.send_end()

    async def _send_ticks(self, stream: EventStream) -> None:
        while True:
            await stream.send_event(b"%d" % self._clock.wall_ms(), "tick")
            await asyncio.sleep(TICK_S)

    async def _watch_login(self) -> None:
        while True:
            await asyncio.sleep(CHECK_LOGIN_S)
            await self._visitor.identify_caller()


async def _forward(events: AsyncGenerator[bytes], stream: EventStream) -> None:
    async for event in events:
        await stream.send_event(event)
