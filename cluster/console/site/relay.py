"""The interface through which the node passes requests to its console worker."""

from collections.abc import AsyncGenerator
from typing import Protocol

from ottla.cluster.console.routes import ApiRequest, Download

EncodedResult = bytes | AsyncGenerator[bytes, None] | Download
"""The result of an operation: one JSON document, a stream of JSON documents of one line each, or a file."""


class ApiRelay(Protocol):
    """Answers the requests for which the node has no route."""

    async def relay(self, request: ApiRequest, /) -> EncodedResult:
        """Return the result. The caller closes a generator, maybe before its first item. Raises OttlaError."""
        ...
