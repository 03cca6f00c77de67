"""Runs an operation of the API in the node or in the worker."""

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import Protocol

import msgspec

from ottla.cluster.console.routes import ApiRequest, ApiRoutes, Download
from ottla.kraft.metadata.errors import InvalidRequestError

NODE_BODY_BYTES_MAX = 64 << 10
"""The node decodes the bodies of its own operations on its event loop."""
EncodedResult = bytes | AsyncGenerator[bytes] | Download
"""The result of an operation: one JSON document, a stream of JSON documents of one line each, or a file."""


class ApiWorker(Protocol):
    """Answers the requests for which the node has no route."""

    async def call_worker(self, request: ApiRequest, /) -> EncodedResult:
        """Return the result. The caller closes a generator, maybe before its first item. Raises OttlaError."""
        ...


class OperationRunner:
    """Finds the operation for a request and encodes its result."""

    def __init__(self, tables: Sequence[ApiRoutes], worker: ApiWorker) -> None:
        """Requests that match none of the tables go to `worker`."""
        self._tables = tables
        self._worker = worker

    def with_routes(self, owner: object) -> OperationRunner:
        """Return a dispatcher that also has the operations of one more object."""
        return OperationRunner([ApiRoutes([owner]), *self._tables], self._worker)

    async def run_operation(self, request: ApiRequest) -> EncodedResult:
        """Return the result. The caller must close a generator. Raises OttlaError."""
        for table in self._tables:
            if (call := table.find_call(request)) is not None:
                if len(request.body) > NODE_BODY_BYTES_MAX:
                    raise InvalidRequestError(f"the body exceeds the maximum of {NODE_BODY_BYTES_MAX} bytes")
                result = await call.call_operation()
                if isinstance(result, AsyncGenerator):
                    return _encoded(result)
                return result if isinstance(result, Download) else msgspec.json.encode(result)
        return await self._worker.call_worker(request)


async def _encoded(events: AsyncGenerator[msgspec.Struct]) -> AsyncGenerator[bytes]:
    async with aclosing(events):
        async for event in events:
            yield msgspec.json.encode(event)
