"""Finds routes through other nodes to the peers whose links are silent. Pure.

In a partial network partition, no controller may reach all brokers directly. It would fence those that it cannot reach,
although they could replicate to each other. So other nodes relay Raft messages and requests
(docs/design/consensus.md#silent-links).

This is path-vector routing on demand. A node pings each peer once a second. A ping names the peers that have not
answered lately, and its answer has the other node's routes to them. In a healthy cluster, both are empty.

    the peer has last answered    it relays for this node    messages to it go
    within FRESH_MS               yes                        directly
    within SILENT_MS              no                         directly, while this node asks for routes
    earlier                       no                         along the shortest route; directly if there is none

This must never happen:

- A message travels in a loop. Its sender chooses the whole route, which has at most MAX_RELAYS nodes.
- A route keeps a dead or paused node alive. Routes only carry messages, and no lease or election depends on their
  existence. A peer that refuses connections is not silent, so it gets no route.
"""

from collections.abc import Collection, Mapping
from typing import Annotated, NamedTuple

from msgspec import Meta

MAX_RELAYS = 3
"""The hop limit. It connects the ends of a chain of five nodes."""
MAX_WANTED = 256
"""A ping asks for at most this many routes."""
FRESH_MS = 2000
SILENT_MS = 3000
"""Longer than a ping interval and a default lease together. So a broker that loses its link to the controller is fenced
first, which frees its partitions seconds before the controller could judge the link.
"""

Route = tuple[int, ...]
"""The nodes that relay a message, in order, without its sender and its target."""
DIRECT: Route = ()
OnwardRoute = Annotated[Route, Meta(max_length=MAX_RELAYS - 1)]
"""The rest of a route after its first relay."""


class _Contact(NamedTuple):
    """A peer's last answer or refusal. Before the first one, it is the time at which the pings began."""

    time_ms: int
    offers: Mapping[int, Route] | None = None
    """The routes in the answer, by target. None if it was no answer."""

    def is_fresh(self, now_ms: int) -> bool:
        """Return whether this is a recent answer."""
        return self.offers is not None and now_ms - self.time_ms < FRESH_MS


class Routes:
    """One node's routing table. Times are monotonic milliseconds."""

    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self._contacts: dict[int, _Contact] = {}

    def set_peers(self, peer_ids: Collection[int], now_ms: int) -> None:
        """Set the peers that this node pings, and forget all others."""
        self._contacts = {peer_id: self._contacts.get(peer_id) or _Contact(now_ms) for peer_id in peer_ids}

    def note_answer(self, peer_id: int, offers: Mapping[int, Route], now_ms: int) -> None:
        """Note the answer to a ping, which replaces the peer's earlier offers."""
        self._contacts[peer_id] = _Contact(now_ms, offers)

    def note_refusal(self, peer_id: int, now_ms: int) -> None:
        """Record that a peer has refused a connection, which ends the routes to it and through it."""
        self._contacts[peer_id] = _Contact(now_ms)

    def wanted(self, now_ms: int) -> list[int]:
        """Return the peers to which the next ping asks for routes."""
        overdue = (peer_id for peer_id, contact in self._contacts.items() if now_ms - contact.time_ms >= FRESH_MS)
        return sorted(overdue)[:MAX_WANTED]

    def offers(self, targets: Collection[int], now_ms: int) -> dict[int, Route]:
        """Return this node's routes to the targets that a peer has asked for."""
        routes = {target: self._shortest(target, now_ms) for target in targets if target in self._contacts}
        return {target: route for target, route in routes.items() if route is not None and len(route) < MAX_RELAYS}

    def find(self, target: int, now_ms: int) -> Route:
        """Return the route for a message."""
        contact = self._contacts.get(target)
        if contact is None or now_ms - contact.time_ms < SILENT_MS:
            return DIRECT
        return self._shortest(target, now_ms) or DIRECT

    def _shortest(self, target: int, now_ms: int) -> Route | None:
        if self._contacts[target].is_fresh(now_ms):
            return DIRECT
        routes = [
            (peer_id, *contact.offers[target])
            for peer_id, contact in self._contacts.items()
            if contact.offers and target in contact.offers and contact.is_fresh(now_ms)
        ]
        without_loops = (route for route in routes if self._node_id not in route)
        return min(without_loops, key=lambda route: (len(route), route), default=None)
