"""The caller's end of a connection. A node calls only other nodes, so it needs no retries, deadlines or compression."""

import asyncio

from grpc import StatusCode

from ottla.cluster.grpc_transport.call_memory import CallMemory
from ottla.cluster.grpc_transport.connection import Connection
from ottla.cluster.grpc_transport.headers import Headers, Metadata, Status, StatusError, request_headers
from ottla.cluster.grpc_transport.stream import Stream


class ClientConnection(Connection):
    """A connection to a gRPC server. It always reads, because the windows of its streams bound what arrives."""

    def __init__(self, memory: CallMemory, scratch: memoryview) -> None:
        super().__init__(memory, scratch, is_client=True)
        self.error: Exception | None = None
        """What has broken the socket, if anything."""

    def buffer_updated(self, nbytes: int) -> None:
        """Pass the bytes to their calls."""
        self.receive(self._scratch[:nbytes])

    def connection_lost(self, error: Exception | None) -> None:
        """End all calls with UNAVAILABLE."""
        self.error = error and error.with_traceback(None)
        self.end_streams(Status(StatusCode.UNAVAILABLE, f"the connection has ended: {error or 'closed'}"))

    @property
    def _has_tls(self) -> bool:
        return self.transport.get_extra_info("sslcontext") is not None

    def close(self) -> None:
        """End all calls and the connection."""
        if self._has_tls:
            # Closing would wait for the server's confirmation, and the server may be paused.
            self.abort()
        else:
            super().close()

    def start_call(self, path: str, authority: str, metadata: Metadata = ()) -> ClientCall:
        """Open a call. Raises StatusError if the connection takes none."""
        if not self.http2.may_open_stream:
            raise StatusError(Status(StatusCode.UNAVAILABLE, self.http2.failure or "the server is stopping"))
        call = ClientCall(
            self, self.http2.send_request(request_headers(path, authority, metadata, has_tls=self._has_tls))
        )
        self.streams[call.id] = call
        self.flush_soon()
        return call


class ClientCall(Stream):
    """The caller's end of a call. After the last response, `read` raises StatusError, even if the status is OK."""

    __slots__ = ("_answered",)

    connection: ClientConnection

    def __init__(self, connection: ClientConnection, stream_id: int) -> None:
        super().__init__(connection, stream_id)
        self._answered = asyncio.Event()

    def on_headers(self, headers: Headers, is_last: bool) -> None:
        """Note the server's first headers, or its status."""
        if is_last:
            self._end(Status.from_trailers(headers))
        self._answered.set()

    def on_data(self, data: bytes, is_last: bool) -> None:
        """Keep bytes for the reader."""
        super().on_data(data, is_last)
        if is_last:
            self._end(Status.from_trailers(()))

    def on_closed(self, status: Status) -> None:
        """End the call. The responses that have arrived can still be read."""
        super().on_closed(status)
        self._end(status)

    def _end(self, status: Status) -> None:
        self.status = self.status or status
        self._answered.set()
        self.resume_reading()

    def fail(self, status: Status) -> None:
        """Cancel the call, and give it this status unless it has one."""
        self._end(status)
        if self.id in self.connection.streams:
            self.connection.http2.reset(self.id)
            self.connection.flush_soon()

    async def wait_for_acceptance(self) -> None:
        """Wait for the server's headers. Raises StatusError if it has refused the call."""
        await self._answered.wait()
        if self.status is not None and not self._inbox.size:
            raise StatusError(self.status)

    def end_requests(self) -> None:
        """Tell the server that no message follows."""
        if self.status is None:
            self.connection.http2.send_data(self.id, (), is_last=True)
            self.connection.flush_soon()
