"""Routes around silent links."""

from collections.abc import Collection
from itertools import pairwise, permutations

from ottla.cluster.peers.routes import DIRECT, FRESH_MS, MAX_RELAYS, SILENT_MS, Route, Routes


class Nodes:
    """Routing tables that exchange pings once a second."""

    def __init__(self, count: int) -> None:
        self.now_ms = 0
        self.tables = [Routes(node_id) for node_id in range(count)]
        for node_id, table in enumerate(self.tables):
            table.set_peers(set(range(count)) - {node_id}, 0)

    def ping(self, links: Collection[tuple[int, int]], duration_ms: int = 6000) -> None:
        for _ in range(duration_ms // 1000):
            self.now_ms += 1000
            for source, target in (ends for link in links for ends in permutations(link)):
                offers = self.tables[target].offers(self.tables[source].wanted(self.now_ms), self.now_ms)
                self.tables[source].note_answer(target, offers, self.now_ms)

    def route(self, source: int, target: int) -> Route:
        return self.tables[source].find(target, self.now_ms)


RING = [(0, 1), (1, 2), (2, 3), (3, 4), (4, 0)]


def test_a_route_is_used_only_while_the_link_is_silent() -> None:
    nodes = Nodes(3)
    nodes.ping([(0, 1), (1, 2)], FRESH_MS)
    assert nodes.route(0, 2) == DIRECT
    nodes.ping([(0, 1), (1, 2)], SILENT_MS - FRESH_MS)
    assert nodes.route(0, 2) == nodes.route(2, 0) == (1,)
    nodes.ping([(0, 1), (1, 2), (0, 2)], 1000)
    assert nodes.route(0, 2) == DIRECT
    assert not any(table.wanted(nodes.now_ms) for table in nodes.tables)


def test_a_route_has_a_limited_length() -> None:
    nodes = Nodes(MAX_RELAYS + 3)
    nodes.ping(list(pairwise(range(MAX_RELAYS + 3))))
    assert nodes.route(0, MAX_RELAYS + 1) == tuple(range(1, MAX_RELAYS + 1))
    assert nodes.route(0, MAX_RELAYS + 2) == DIRECT


def test_a_longer_route_replaces_one_whose_relay_is_silent() -> None:
    nodes = Nodes(5)
    nodes.ping(RING)
    assert nodes.route(0, 2) == (1,)
    nodes.ping(RING[2:], FRESH_MS)
    assert nodes.route(0, 2) == (4, 3)


def test_a_refused_connection_ends_the_routes_to_and_through_a_node_at_once() -> None:
    nodes = Nodes(5)
    nodes.ping(RING)
    nodes.tables[0].note_refusal(1, nodes.now_ms)
    assert nodes.route(0, 2) == (4, 3)
    nodes.tables[0].note_refusal(2, nodes.now_ms)
    assert nodes.route(0, 2) == DIRECT


def test_a_node_does_not_learn_its_own_route_from_another() -> None:
    nodes = Nodes(3)
    nodes.ping([(0, 1), (1, 2)])
    # Node 1 loses its link to node 2, while node 0 still offers the route through node 1.
    nodes.ping([(1, 0)], FRESH_MS)
    assert nodes.tables[1].offers([2], nodes.now_ms) == {}
    assert nodes.route(0, 2) == DIRECT
