"""Answers the route that shows the clients."""

from collections import Counter
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from ottla.cluster.console.history.client_reporter import CLIENTS_MAX, HOSTS_MAX
from ottla.cluster.console.history.messages import ClientConnections, ClientLoad, GetNodeClients, ThrottledClient
from ottla.cluster.console.routes import NoParameters, route
from ottla.cluster.console.views.caller_rights import CallerRights
from ottla.cluster.console.views.client_loads import busiest_clients
from ottla.cluster.console.views.shared_results import SharedResults
from ottla.cluster.console.views.state_sources import StateSources
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.security.caller import Caller


class ConfiguredQuota(Struct, frozen=True):
    """The quotas of one entity. entity: names by kind, where None stands for the default."""

    entity: dict[str, str | None]
    rates: dict[str, float]


class ClientActivity(Struct, frozen=True):
    """The clients of all nodes.

    clients: Kafka connections, and gRPC connections with an open stream. unlisted: connections beyond the list's limit.
    errors: of all requests in the last hour, by code. throttled: in the last hour. traffic: the busiest clients of all
    protocols. other_traffic: the sum of all others. uncounted_nodes: their release does not count by client.
    """

    clients: list[ClientConnections]
    unlisted: int
    errors: dict[str, int]
    throttled: list[ThrottledClient]
    missing_nodes: list[int]
    traffic: list[ClientLoad]
    other_traffic: ClientLoad
    uncounted_nodes: list[int]
    quotas: list[ConfiguredQuota] | None = None


class ClientViews:
    """Shows the connections, quotas and errors of clients."""

    def __init__(self, sources: StateSources) -> None:
        self._sources = sources
        self._results: SharedResults[ClientActivity] = SharedResults()

    @route("GET", "/clients")
    async def list_clients(self, caller: Caller, _request: NoParameters) -> ClientActivity:
        """List the traffic, connections and errors of clients. Without the right to describe quotas, `quotas` is
        None and `throttled` is empty.
        """
        rights = self._sources.rights_of(caller)
        rights.require_cluster_right("/api/v1/clients")
        state = await self._sources.survey.current_state()
        activity = await self._results.get_result(None, state.at_ms, self._collect_activity)
        activity = replace(
            activity,
            traffic=[_visible(load, rights) for load in activity.traffic],
            other_traffic=_visible(activity.other_traffic, rights),
        )
        return (
            activity
            if rights.has_cluster_right("DescribeClientQuotas")
            else replace(activity, throttled=[], quotas=None)
        )

    async def _collect_activity(self) -> ClientActivity:
        replies, missing = await self._sources.survey.ask_nodes(GetNodeClients())
        nodes = [reply.clients for reply in replies.values() if reply.clients is not None]
        alike: dict[tuple[str, str, str, str], ClientConnections] = {}
        async for client in in_slices(client for node in nodes for client in node.clients):
            key = (client.client_id, client.software, client.principal, client.listener)
            total = alike.setdefault(key, ClientConnections(*key))
            total.connections += client.connections
            total.hosts = sorted({*total.hosts, *client.hosts})[:HOSTS_MAX]
        clients = sorted(alike.values(), key=lambda client: -client.connections)
        quotas = islice(self._sources.node.metadata.image.quotas.items(), CLIENTS_MAX)
        traffic, other_traffic = await busiest_clients(nodes)
        return ClientActivity(
            clients=clients[:CLIENTS_MAX],
            unlisted=sum(node.unlisted for node in nodes) + sum(client.connections for client in clients[CLIENTS_MAX:]),
            errors=dict(sum((Counter(node.errors) for node in nodes), Counter[str]()).most_common()),
            throttled=[throttled for node in nodes for throttled in node.throttled],
            missing_nodes=missing,
            traffic=traffic,
            other_traffic=other_traffic,
            uncounted_nodes=[
                node_id for node_id, reply in replies.items() if reply.clients and reply.clients.other_traffic is None
            ],
            quotas=[ConfiguredQuota(dict(entity), dict(rates)) for entity, rates in quotas],
        )


def _visible(load: ClientLoad, rights: CallerRights) -> ClientLoad:
    if load.last_error is None or rights.sees_topic(load.last_error.topic):
        return load
    return replace(load, last_error=replace(load.last_error, topic=""))
