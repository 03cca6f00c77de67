"""Refuses the calls of an overloaded connection as soon as their headers arrive. Pure.

In a large overload, most calls are refused. With an object and a task for each, that alone would fill the loop. So a
handler that has refused a call may leave its rule behind, for further calls of the same method with the same login.
"""

from collections.abc import Callable

from ottla.cluster.grpc_transport.headers import RESPONSE, Headers, Status, parse_timeout
from ottla.cluster.grpc_transport.http2 import Http2

OPEN_STREAMS_MAX = 512
"""No memory is counted for the refused streams. If a client leaves this many open, further calls go to the handler."""

Rule = Callable[[float | None], Status | None]
"""Takes the timeout of a call, and returns its status if it is refused."""


class Screen:
    """The latest rule of one connection, and the open streams that it has refused."""

    def __init__(self) -> None:
        self.rule: Rule | None = None
        self.refused: set[int] = set()
        self._kind: tuple[bytes | None, bytes | None] = None, None
        self._unanswered: list[tuple[int, Status]] = []

    def set_rule(self, headers: dict[bytes, bytes], rule: Rule) -> None:
        """Apply a rule to the calls that are like the one with these headers."""
        self.rule, self._kind = rule, (headers.get(b":path"), headers.get(b"authorization"))

    def catches(self, stream_id: int, headers: Headers) -> bool:
        """Return whether these are the headers or the trailers of a refused call."""
        if stream_id in self.refused:
            return True
        values = dict(headers)
        if (values.get(b":path"), values.get(b"authorization")) != self._kind or len(self.refused) >= OPEN_STREAMS_MAX:
            return False
        if self.rule is None or (status := self.rule(parse_timeout(values.get(b"grpc-timeout", b"")))) is None:
            return False
        self.refused.add(stream_id)
        self._unanswered.append((stream_id, status))
        return True

    def answer(self, http2: Http2) -> None:
        """Send the statuses, once the events of a read are handled."""
        for stream_id, status in self._unanswered:
            if stream_id in self.refused and not http2.failure:
                http2.send_response(stream_id, (*RESPONSE, *status.trailers), is_last=True)
        self._unanswered.clear()
