"""Writes one HTTP response, at once or while it is made."""

import asyncio
from collections.abc import Sequence
from email.utils import formatdate
from http import HTTPStatus

import h11

ONE_WRITE_BYTES = 64 << 10
"""A body up to this size is written together with its head. Each write is a system call, and wakes the client."""


class ResponseWriter:
    """Writes the head, the parts of the body and the end of a response."""

    def __init__(self, http: h11.Connection, writer: asyncio.StreamWriter, read_within_s: float) -> None:
        """The client must read each part within `read_within_s`."""
        self._http = http
        self._writer = writer
        self._read_within_s = read_within_s
        self.has_begun = False
        """Whether the head was written."""

    @property
    def marks_end(self) -> bool:
        """Whether the client can tell the end of a streamed body from a lost connection. HTTP/1.0 has no chunks."""
        return self._http.their_http_version != b"1.0"

    async def send_response(
        self, status: int, content_type: str, headers: Sequence[tuple[str, str]], body: Sequence[bytes]
    ) -> None:
        """Write a whole response. Raises OSError, including TimeoutError."""
        if sum(map(len, body)) <= ONE_WRITE_BYTES:
            parts = [h11.Data(data=part) for part in body if part]
            self._write(self._head(status, content_type, headers), *parts, h11.EndOfMessage())
            await self._drain()
            # Other connections must get their turn between pipelined requests.
            await asyncio.sleep(0)
            return
        self.send_head(status, content_type, headers)
        for part in body:
            await self.send_part(part)
        await self.send_end()

    def send_head(self, status: int, content_type: str, headers: Sequence[tuple[str, str]]) -> None:
        """Write the head. Without a Content-Length among the headers, the body is sent in chunks."""
        self._write(self._head(status, content_type, headers))

    def _head(self, status: int, content_type: str, headers: Sequence[tuple[str, str]]) -> h11.Response:
        standard = {
            "Date": formatdate(usegmt=True),
            "Content-Type": content_type,
            "Cache-Control": "no-store",
            "X-Content-Type-Options": "nosniff",
        }
        explicit = dict(headers)
        all_headers = [*(header for header in standard.items() if header[0] not in explicit), *headers]
        self.has_begun = True
        return h11.Response(status_code=status, headers=all_headers, reason=HTTPStatus(status).phrase.encode())

    async def send_part(self, part: bytes) -> None:
        """Write a part of the body. Raises OSError, including TimeoutError."""
        if part:
            self._write(h11.Data(data=part))
        await self._drain()
        # `drain` only yields to the event loop if the client is slow.
        await asyncio.sleep(0)

    async def send_end(self) -> None:
        """End the response. Raises OSError, including TimeoutError."""
        self._write(h11.EndOfMessage())
        await self._drain()

    async def _drain(self) -> None:
        async with asyncio.timeout(self._read_within_s):
            await self._writer.drain()

    def _write(self, *events: h11.Event) -> None:
        if self._writer.is_closing():
            raise ConnectionResetError("the client has disconnected")
        if data := b"".join(self._http.send(event) or b"" for event in events):
            self._writer.write(data)
