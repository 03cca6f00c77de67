"""The context of a gRPC stream that buffers responses like the burst server."""

import asyncio
from collections.abc import Iterable
from typing import Any

import grpc.aio
from google.protobuf.message import Message


class BufferingStream:
    def __init__(self, requests: Iterable[Message]) -> None:
        self.writes: list[tuple[float, list[Any]]] = []
        """The seconds since the stream's start, and the responses that the client got then."""
        self._requests = (request.SerializeToString() for request in requests)
        self._buffered: list[object] = []
        self._has_more = False
        self._began_s = asyncio.get_running_loop().time()

    async def read(self) -> object:
        return next(self._requests, grpc.aio.EOF)

    def expect_more(self) -> None:
        self._has_more = True

    async def write(self, response: object) -> None:
        self._buffered.append(response)
        if not self._has_more:
            self.writes.append((round(asyncio.get_running_loop().time() - self._began_s, 6), self._buffered))
            self._buffered = []
        self._has_more = False

    def invocation_metadata(self) -> tuple[()]:
        return ()
