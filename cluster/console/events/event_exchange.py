"""Fetches the new events of the other nodes while somebody looks at them.

A node keeps what it has fetched and passes it on, so the history of a failover outlives the nodes that measured it.
"""

import asyncio
from uuid import uuid4

from msgspec import Struct

from ottla.cluster.console.events.cluster_event import ClusterEvent
from ottla.cluster.console.events.event_recorder import EventRecorder
from ottla.cluster.event_loop.recent_result import RecentResult
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.kraft.metadata_cache import Metadata

TIMEOUT_S = 0.3
FRESH_S = 0.5


class EventPosition(Struct, frozen=True):
    """A position in the event buffer of one process. The buffer of another process is read from its beginning."""

    buffer_id: str = ""
    sequence: int = 0


class NewEvents(Struct, frozen=True):
    """The events after a position, and the position that follows them."""

    events: list[ClusterEvent]
    position: EventPosition


GET_EVENTS: RpcMethod[EventPosition, NewEvents] = RpcMethod("GetEvents", EventPosition, NewEvents, TrafficClass.CLIENTS)


class EventExchange:
    """Answers the other nodes' requests for events, and adds their events to this node's buffer."""

    def __init__(self, recorder: EventRecorder, rpc: PeerRpc, metadata: Metadata) -> None:
        self.buffer = recorder.buffer
        self._recorder = recorder
        self._metadata = metadata
        self._node_id = rpc.node_id
        self._peers = rpc.register(GET_EVENTS, self)
        self._buffer_id = uuid4().hex
        self._positions: dict[int, EventPosition] = {}
        self._last_refresh = RecentResult(self._fetch_from_all, FRESH_S)

    async def handle_rpc(self, position: EventPosition) -> NewEvents:
        """Return the events after a position."""
        self._recorder.record_counted_errors()
        events = self.buffer.events_after(position.sequence if position.buffer_id == self._buffer_id else 0)
        return NewEvents(events, EventPosition(self._buffer_id, self.buffer.sequence))

    async def refresh_buffer(self) -> list[int]:
        """Bring the buffer up to date, at most twice a second. Returns the ids of the nodes that did not answer."""
        return await self._last_refresh.get_recent()

    async def _fetch_from_all(self) -> list[int]:
        """Fetch the events now, and return the nodes that have not answered."""
        self._recorder.record_counted_errors()
        others = sorted(self._metadata.image.brokers.keys() - {self._node_id})
        answered = await asyncio.gather(*map(self._fetch_from, others))
        return [node for node, has_answered in zip(others, answered, strict=True) if not has_answered]

    async def _fetch_from(self, node_id: int) -> bool:
        new = await self._peers.call_or_none(node_id, self._positions.get(node_id, EventPosition()), TIMEOUT_S)
        if new is None:
            return False
        async for event in in_slices(new.events):
            self.buffer.add_event(event)
        self._positions[node_id] = new.position
        return True
