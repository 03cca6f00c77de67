"""Writes server-sent events: https://html.spec.whatwg.org/multipage/server-sent-events.html."""

import asyncio

import msgspec

from ottla.cluster.console.site.browser_policy import DATA_HEADERS
from ottla.cluster.console.site.compression import GZIP_HEADER, GzipBody
from ottla.cluster.console.site.errors import ApiFailure
from ottla.cluster.listeners.http.response_writer import ResponseWriter
from ottla.errors import OttlaError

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
