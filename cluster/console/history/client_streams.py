"""Knows the gRPC clients that have an open stream. gRPC does not show its connections."""

import asyncio
from collections import Counter
from collections.abc import Awaitable
from typing import Any

from ottla.cluster.console.history.call_errors import count_call_errors
from ottla.cluster.listeners.grpc.caller import Context, caller_of
from ottla.cluster.listeners.grpc.limits.bounds import STREAMS
from ottla.cluster.security.caller import Caller
from ottla.errors import ErrorCode

SOFTWARE_MAX = 100


class ClientStreams:
    """Counts the open streams of each connection to the gRPC listeners."""

    def __init__(self, *, is_enabled: bool) -> None:
        self._is_enabled = is_enabled
        self._streams: Counter[tuple[str, Caller, str]] = Counter()

    @property
    def connections(self) -> int:
        """The number of connections that have an open stream."""
        return len(self._streams)

    def list_clients(self) -> list[tuple[Caller, str]]:
        """Return the caller and the software of each connection."""
        return [(caller, software) for _, caller, software in self._streams]

    def observe_service(self, service: object, listener: str, errors: Counter[ErrorCode]) -> Any:
        """Wrap a service, so that its streams and its errors are counted."""
        return _ObservedService(service, listener, self, errors) if self._is_enabled else service

    def add_stream(self, context: Context, listener: str) -> None:
        """Count a stream until the task that serves it ends."""
        agent = next((str(value) for key, value in context.invocation_metadata() or () if key == "user-agent"), "")
        software = agent[:SOFTWARE_MAX].partition(" ")[0].replace("/", " ")
        connection = (context.peer(), caller_of(context, listener), software)
        task = asyncio.current_task()
        assert task is not None
        self._streams[connection] += 1
        task.add_done_callback(lambda _: self._remove_stream(connection))

    def _remove_stream(self, connection: tuple[str, Caller, str]) -> None:
        self._streams[connection] -= 1
        if not self._streams[connection]:
            del self._streams[connection]


class _ObservedService:
    def __init__(self, service: object, listener: str, streams: ClientStreams, errors: Counter[ErrorCode]) -> None:
        self._service = service
        self._listener = listener
        self._streams = streams
        self._errors = errors

    def __getattr__(self, name: str) -> object:
        method = getattr(self._service, name)

        def call(request: object, context: Context) -> Awaitable[Any]:
            if name in STREAMS:
                self._streams.add_stream(context, self._listener)
            return count_call_errors(method(request, context), context, self._errors)

        # Only the names of calls are capitalized.
        return call if name[0].isupper() else method
