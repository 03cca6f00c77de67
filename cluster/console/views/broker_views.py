"""Answers the routes that show the nodes."""

from msgspec import Struct

from ottla.cluster.console.history.messages import FollowerLag, GetSupportFiles, NodeSupportFiles, NodeVitals
from ottla.cluster.console.routes import NoParameters, route
from ottla.cluster.console.views.node_condition import NodeCondition, if_current, node_condition
from ottla.cluster.console.views.problems import start_advice
from ottla.cluster.console.views.state_sources import StateSources
from ottla.cluster.peers.network import PeerGoneError
from ottla.cluster.security.caller import Caller

SUPPORT_TIMEOUT_S = 10.0
SLOW_FOLLOWER_MS = 1000


class BrokerDetail(Struct, frozen=True):
    """One node. leads, preferred, replicas, out_of_sync: numbers of partitions; None if unknown. status: None if it has
    not answered. start_advice: how to start it.
    """

    node_id: int
    condition: NodeCondition
    is_controller: bool
    rack: str
    listeners: dict[str, str]
    broker_epoch: int
    leads: int | None
    preferred: int
    replicas: int
    out_of_sync: int | None
    clock_off_ms: int
    status: NodeVitals | None
    start_advice: str


class BrokerList(Struct, frozen=True):
    """All registered nodes. followers: one for each pair of a leader and a follower. slow_followers: the pairs whose
    follower is out of sync, or has not caught up for a second.
    """

    brokers: list[BrokerDetail]
    followers: list[FollowerLag]
    slow_followers: list[FollowerLag]
    missing_nodes: list[int]


class SupportFilesRequest(Struct, frozen=True):
    """Names a node."""

    node_id: int


class BrokerViews:
    """Shows the nodes and the replication between them."""

    def __init__(self, sources: StateSources) -> None:
        self._sources = sources

    @route("GET", "/brokers")
    async def list_brokers(self, caller: Caller, _request: NoParameters) -> BrokerList:
        """List the nodes with their leases, disks and partitions, and the lag of each follower."""
        self._sources.rights_of(caller).require_cluster_right("/api/v1/brokers")
        node, state = self._sources.node, await self._sources.survey.current_state()
        totals = await self._sources.partitions.count_partitions()
        brokers = [
            BrokerDetail(
                node_id=node_id,
                condition=node_condition(state, node_id),
                is_controller=node.lease.holds and node_id == node.driver.node.leader_id,
                rack=broker.rack,
                listeners={name: f"{host}:{port}" for name, (host, port) in broker.listeners.items()},
                broker_epoch=broker.broker_epoch,
                leads=if_current(state, node_id, totals.led[node_id]),
                preferred=totals.preferred[node_id],
                replicas=totals.replicas[node_id],
                out_of_sync=if_current(state, node_id, totals.out_of_sync[node_id]),
                clock_off_ms=node.clock.off_ms.get(node_id, 0),
                status=state.nodes[node_id].status if node_id in state.nodes else None,
                start_advice=start_advice([node_id]),
            )
            for node_id, broker in sorted(state.image.brokers.items())
        ]
        followers = [follower for report in state.nodes.values() for follower in report.followers]
        slow = [follower for follower in followers if follower.out_of_sync or follower.lag_ms > SLOW_FOLLOWER_MS]
        return BrokerList(brokers, followers, slow, state.missing_nodes)

    @route("GET", "/support/{node_id}")
    async def show_support_files(self, caller: Caller, request: SupportFilesRequest) -> NodeSupportFiles:
        """Show a node's settings without secrets, its metrics and its last log lines."""
        self._sources.rights_of(caller).require_cluster_right("/api/v1/support")
        reply = await self._sources.observer.nodes.call(request.node_id, GetSupportFiles(), SUPPORT_TIMEOUT_S)
        if reply.support is None:
            raise PeerGoneError(f"node {request.node_id} has not sent its files: check that it runs this release")
        return reply.support
