"""Joins the traffic that the nodes report for their clients. Pure."""

from collections.abc import Iterable
from operator import add

from msgspec.structs import astuple, replace

from ottla.cluster.client_traffic import Amounts, ClientKey
from ottla.cluster.console.history.messages import ClientLoad, NodeClients, TrafficAmounts
from ottla.cluster.event_loop.slices import in_slices

LISTED_MAX = 100


async def busiest_clients(nodes: Iterable[NodeClients]) -> tuple[list[ClientLoad], ClientLoad]:
    """Return the busiest clients of all nodes, busiest first, and the sum of all others."""
    clients: dict[ClientKey, ClientLoad] = {}
    rest = ClientLoad()
    for node in nodes:
        rest = _sum(rest, node.other_traffic or ClientLoad())
        async for load in in_slices(node.traffic):
            key = load.principal, load.host, load.name, load.listener
            clients[key] = _sum(clients[key], load) if key in clients else load
    ranked = sorted(clients.values(), key=lambda load: (_weight(load.per_s), _weight(load.total)), reverse=True)
    async for load in in_slices(ranked[LISTED_MAX:]):
        rest = _sum(rest, load)
    return ranked[:LISTED_MAX], rest


def _weight(amounts: TrafficAmounts) -> float:
    return Amounts(*astuple(amounts)).weight


def _sum(load: ClientLoad, other: ClientLoad) -> ClientLoad:
    errors = filter(None, (load.last_error, other.last_error))
    return replace(
        load,
        total=TrafficAmounts(*map(add, astuple(load.total), astuple(other.total), strict=True)),
        per_s=TrafficAmounts(*map(add, astuple(load.per_s), astuple(other.per_s), strict=True)),
        last_error=max(errors, key=lambda error: error.time_ms, default=None),
    )
