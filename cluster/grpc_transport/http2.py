"""The state of one HTTP/2 connection: bytes in, events and bytes out. Pure.

libnghttp2 does all of HTTP/2. Its binding is young, so only this module imports it.

A stream's window pushes back: the sender gets credit only for the bytes that `acknowledge` names. The connection's
window is as large as HTTP/2 allows, so that the unread bytes of some streams never stop the others.
"""

from collections.abc import Sequence
from typing import Protocol

import ngh2  # noqa: TID251
from ngh2 import ConnectionClosed, DataReceived, RequestReceived, ResponseReceived, StreamClosed, TrailersReceived  # noqa: TID251

from ottla.cluster.grpc_transport.headers import MAX_METADATA_BYTES, Headers

FIRST_WINDOW_BYTES = 65_535
"""HTTP/2's default, which a client uses anyway until it has the server's settings."""
CONNECTION_WINDOW_BYTES = 2**31 - 1
MIN_CREDIT_BYTES = 1 << 20
"""The binding loses the credit of a frame whose stream is reset while it arrives. After tens of thousands of these, the
connection would stall, so it ends when only this much is left. Unread bytes take at most a quarter of the window."""
NO_ERROR, CANCEL, ENHANCE_YOUR_CALM = 0, 8, 11

# By default, the library would disconnect a client whose deadlines expire together, or that is still sending the calls
# which a node has refused. A flood of such frames gets only its connection's turns (`turns.py`).
_ANY_RATE = 2**32, 2**32
_CONFIGURATION = ngh2.Configuration(
    auto_window_update=False, stream_reset_rate_limit=_ANY_RATE, glitch_rate_limit=_ANY_RATE
)
_ENABLE_PUSH, _MAX_HEADER_LIST_SIZE = 2, 6


class Http2Events(Protocol):
    """Gets what has happened to the streams. A later event of the same read may already have closed a stream, so these
    methods may acknowledge bytes, but must not send.
    """

    def on_headers(self, stream_id: int, headers: Headers, is_last: bool, /) -> None:
        """Handle a request's or a response's headers, or trailers. After the last ones, the other end sends nothing."""

    def on_data(self, stream_id: int, data: bytes, is_last: bool, /) -> None:
        """Handle bytes of a stream. Each of them must be acknowledged, even if it is dropped."""

    def on_closed(self, stream_id: int, /) -> None:
        """Forget a stream that both ends have finished, or that one has reset."""


class Http2:
    """One end of a connection. Once `failure` is set, only `take_output` and `acknowledge` may be called."""

    def __init__(self, *, is_client: bool) -> None:
        self._h2 = ngh2.Connection(ngh2.Role.CLIENT if is_client else ngh2.Role.SERVER, _CONFIGURATION)
        self._h2.initiate_connection({_ENABLE_PUSH: 0} if is_client else {_MAX_HEADER_LIST_SIZE: MAX_METADATA_BYTES})
        self._h2.set_local_window_size(CONNECTION_WINDOW_BYTES)
        self.failure = ""
        """Why the connection has ended; empty while it is open. Its streams get no `on_closed` then."""

    def receive(self, data: bytes | memoryview, events: Http2Events) -> None:
        """Process bytes of the other end."""
        try:
            self._h2.receive_data(data)
        except (ngh2.NGH2Error, ValueError) as error:
            self.failure = str(error)
            return
        self._report(events)
        if not self.failure and self._h2.local_window_size < MIN_CREDIT_BYTES:
            self.failure = "too many streams were reset in the middle of a frame"

    def take_output(self, max_bytes: int, events: Http2Events) -> bytes:
        """Return the next bytes to send; fewer than `max_bytes` if the windows let no more pass."""
        if self.failure:
            return b""
        # With a limit, the binding copies the bytes once more.
        data = self._h2.data_to_send(None if self._h2.queued_body_size() < max_bytes else max_bytes)
        self._report(events)
        return data

    def _report(self, events: Http2Events) -> None:
        happened = self._h2.events()
        if happened and type(last := happened[-1]) is ConnectionClosed:
            self.failure = f"HTTP/2 has closed the connection with code {last.error_code}"
        for event in happened:
            if type(event) is DataReceived:
                events.on_data(event.stream_id, event.data, event.end_stream)
            elif type(event) is RequestReceived or type(event) is ResponseReceived:
                events.on_headers(event.stream_id, event.headers, event.end_stream)
            elif type(event) is StreamClosed:
                events.on_closed(event.stream_id)
            elif type(event) is TrailersReceived:
                events.on_headers(event.stream_id, event.headers, True)

    @property
    def has_output(self) -> bool:
        """Whether `take_output` may return anything."""
        return self._h2.want_write

    @property
    def may_open_stream(self) -> bool:
        """Whether a client may call `send_request`."""
        return not self.failure and self._h2.can_send_request

    def send_request(self, headers: Headers) -> int:
        """Open a stream, and return its id."""
        return self._h2.send_request(headers)

    def send_response(self, stream_id: int, headers: Headers, *, is_last: bool = False) -> None:
        """Begin the answer on a stream."""
        self._h2.send_response(stream_id, headers, end_stream=is_last)

    def send_data(self, stream_id: int, pieces: Sequence[bytes], *, is_last: bool = False) -> None:
        """Queue bytes, however many wait."""
        for piece in pieces:
            self._h2.send_data(stream_id, piece)
        if is_last:
            self._h2.end_stream(stream_id)

    def send_trailers(self, stream_id: int, trailers: Headers) -> None:
        """End the answer after its queued bytes."""
        self._h2.send_trailers(stream_id, trailers)

    def reset(self, stream_id: int) -> None:
        """Close a stream, and drop its queued bytes and trailers. Only a client cancels: nobody repeats such a call."""
        code = ENHANCE_YOUR_CALM if self.unsent_bytes(stream_id) else NO_ERROR
        self._h2.reset_stream(stream_id, CANCEL if self._h2.role is ngh2.Role.CLIENT else code)

    def send_goaway(self) -> None:
        """Tell the client to make further calls elsewhere. The connection ends with its last stream."""
        self._h2.send_goaway()

    def send_ping(self) -> None:
        """Ask the other end for a sign of life."""
        self._h2.ping()

    def acknowledge(self, stream_id: int, count: int) -> bool:
        """Let the other end send `count` more bytes. Returns whether there is output."""
        if self.failure:
            return False
        self._h2.acknowledge_received_data(count, stream_id)
        return self._h2.want_write

    def widen_window(self, stream_id: int, window_bytes: int) -> None:
        """Let the other end have this many unacknowledged bytes on a stream."""
        self._h2.set_local_window_size(window_bytes, stream_id=stream_id)

    def unsent_bytes(self, stream_id: int | None = None) -> int:
        """Return how many bytes of a stream, or of all, are queued."""
        return self._h2.queued_body_size(stream_id)
