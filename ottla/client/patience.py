"""Tells a slow link from a dead node, so that a client's short timeouts suit both.

A client gives a node a second or two and then asks another, which keeps a failover short. Over a slow link, no node
would ever be fast enough. So if none of the nodes answers in time, the link is taken to be the cause, and all attempts
get more time. The first quick answer takes it away again.
"""

import asyncio
from contextlib import suppress

import grpc
import grpc.aio

EXTRA_MIN_S, EXTRA_MAX_S = 1.0, 10.0
ROUND_TRIPS = 4
"""A first call needs so many, for TCP, TLS, HTTP/2 and itself."""
CONNECT_S = 1.0
"""After this time without a connection, a client turns to another node. The attempt to connect goes on."""
_CONNECTING = (grpc.ChannelConnectivity.IDLE, grpc.ChannelConnectivity.CONNECTING)


class Patience:
    """The time that a client adds to the limit of each attempt."""

    def __init__(self) -> None:
        self.extra_s = 0.0

    def note_silence(self) -> None:
        """Allow more time, because all nodes were asked and none has answered in time."""
        self.extra_s = min(max(2 * self.extra_s, EXTRA_MIN_S), EXTRA_MAX_S)

    def note_slow_connection(self, duration_s: float) -> None:
        """Allow more time, because even the first node to accept a connection has needed so long."""
        self.extra_s = min(max(self.extra_s, duration_s), EXTRA_MAX_S)

    def note_answer(self, duration_s: float) -> None:
        """Allow no more time than a link needs on which an answer has taken so long."""
        self.extra_s = min(self.extra_s, ROUND_TRIPS * duration_s)


class StillConnectingError(grpc.aio.AioRpcError):
    """A call was not made, because its channel is still connecting."""

    def __init__(self) -> None:
        empty = grpc.aio.Metadata()
        super().__init__(grpc.StatusCode.UNAVAILABLE, empty, empty, "no response in time")


async def settles(channel: grpc.aio.Channel, limit_s: float) -> bool:
    """Connect, and return whether that has succeeded or failed within the limit. If not, it goes on."""
    state = channel.get_state(try_to_connect=True)
    if state in _CONNECTING:
        with suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                while (state := channel.get_state(try_to_connect=True)) in _CONNECTING:
                    await channel.wait_for_state_change(state)
    return state not in _CONNECTING
