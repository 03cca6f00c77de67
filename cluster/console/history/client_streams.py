"""Knows the gRPC clients that have an open stream."""

import asyncio
from collections import Counter

from ottla.cluster.grpc_transport.server_call import IncomingCall
from ottla.cluster.security.caller import Caller

SOFTWARE_MAX = 100


class ClientStreams:
    """Counts the open streams of each connection to the gRPC listeners."""

    def __init__(self) -> None:
        self._streams: Counter[tuple[str, Caller, str]] = Counter()

    @property
    def connections(self) -> int:
        """The number of connections that have an open stream."""
        return len(self._streams)

    def list_clients(self) -> list[tuple[Caller, str]]:
        """Return the caller and the software of each connection."""
        return [(caller, software) for _, caller, software in self._streams]

    def add_stream(self, caller: Caller, incoming: IncomingCall) -> None:
        """Count a stream until the task that serves it ends."""
        agent = incoming.header(b"user-agent")
        software = agent[:SOFTWARE_MAX].partition(" ")[0].replace("/", " ")
        connection = (incoming.peer, caller, software)
        task = asyncio.current_task()
        assert task is not None
        self._streams[connection] += 1
        task.add_done_callback(lambda _: self._remove_stream(connection))

    def _remove_stream(self, connection: tuple[str, Caller, str]) -> None:
        self._streams[connection] -= 1
        if not self._streams[connection]:
            del self._streams[connection]
