"""Reports the clients of this node: their connections, their traffic, their throttling and their errors."""

from ottla.cluster.client_traffic import NAME_MAX, ClientCounts, ClientKey
from ottla.cluster.console.history.messages import (
    ClientConnections,
    ClientError,
    ClientLoad,
    NodeClients,
    ThrottledClient,
    TrafficAmounts,
)
from ottla.cluster.console.history.observed_node import ObservedNode
from ottla.cluster.console.history.series import HOUR_S, SeriesKey, SeriesStore
from ottla.cluster.event_loop.slices import in_slices

CLIENTS_MAX = 500
"""Clients choose their names, so the lists and the names are limited."""
HOSTS_MAX = 5


async def report_clients(node: ObservedNode, store: SeriesStore) -> NodeClients:
    """Return the clients of a node."""
    clients: dict[tuple[str, str, str, str], ClientConnections] = {}
    unlisted = 0
    async for caller, software in in_slices(
        client for listener in node.listeners for client in listener.list_clients()
    ):
        key = (caller.client_id[:NAME_MAX], software[:NAME_MAX], caller.principal[:NAME_MAX], caller.listener)
        if key not in clients and len(clients) >= CLIENTS_MAX:
            unlisted += 1
            continue
        alike = clients.get(key) or clients.setdefault(key, ClientConnections(*key))
        alike.connections += 1
        if len(alike.hosts) < HOSTS_MAX and caller.host not in alike.hosts:
            alike.hosts.append(caller.host)
    # Without a pause, because a row may be added to the rest at any time.
    table = node.counters.traffic.clients
    traffic, rest = [_load(node, *row) for row in table.items()], _load(node, ("", "", "", ""), table.rest)
    return NodeClients(list(clients.values()), unlisted, await _throttled(node), _errors(node, store), traffic, rest)


def _load(node: ObservedNode, client: ClientKey, counts: ClientCounts) -> ClientLoad:
    now_s, last_error = node.clock.now_s(), None
    if error := counts.last_error:
        last_error = ClientError(node.clock.wall_ms() - int((now_s - error.at_s) * 1000), error.code.name, error.topic)
    per_s = node.counters.traffic.clients.rates_of(counts, now_s)
    return ClientLoad(*client, TrafficAmounts(*counts.total), TrafficAmounts(*per_s), last_error)


async def _throttled(node: ObservedNode) -> list[ThrottledClient]:
    now_s, now_ms, throttled = node.clock.now_s(), node.clock.wall_ms(), []
    async for (quota, user, client_id), bucket in in_slices(node.quotas.list_buckets()):
        if now_s - bucket.throttled_s < HOUR_S:
            delay_ms = int(max(-bucket.left / bucket.rate - (now_s - bucket.at_s), 0) * 1000)
            last_ms = now_ms - int((now_s - bucket.throttled_s) * 1000)
            names = quota, user[:NAME_MAX], client_id[:NAME_MAX]
            throttled.append(ThrottledClient(node.config.node_id, *names, bucket.rate, delay_ms, last_ms))
    return throttled[-CLIENTS_MAX:]


def _errors(node: ObservedNode, store: SeriesStore) -> dict[str, int]:
    then_s, errors = node.clock.wall_ms() // 1000 - HOUR_S, {}
    for code, count in node.counters.traffic.errors.items():
        if recent := count - int(sum(store.sample_at(SeriesKey("error", code.name), then_s))):
            errors[code.name] = recent
    return errors
