"""The console's operations for events and failovers."""

from typing import Annotated

from msgspec import Meta, Struct, field
from msgspec.structs import replace

from ottla.cluster.console.events.cluster_event import ClusterEvent, EventKind
from ottla.cluster.console.events.event_exchange import EventExchange
from ottla.cluster.console.events.failover_timeline import STEP_KINDS, FailoverAssembler, FailoverTimeline
from ottla.cluster.console.events.quorum_outages import QuorumOutage, find_outages
from ottla.cluster.console.routes import route
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import CLUSTER, TOPIC
from ottla.cluster.security.caller import Caller
from ottla.common.clock import Clock
from ottla.kraft.metadata.acls import CLUSTER_NAME
from ottla.kraft.metadata_cache import Metadata


class EventsRequest(Struct, frozen=True):
    """Selects events. kind: may be repeated; all kinds by default."""

    kind: list[EventKind] = field(default_factory=list)
    limit: Annotated[int, Meta(ge=1, le=1000)] = 100


class EventList(Struct, frozen=True):
    """Events, newest first. missing_nodes: these have not answered, so their latest events may be missing."""

    events: list[ClusterEvent]
    missing_nodes: list[int]


class FailoversRequest(Struct, frozen=True):
    """Selects failovers. id: the one to show with its partitions; the latest by default."""

    id: Annotated[str, Meta(max_length=50)] = ""
    limit: Annotated[int, Meta(ge=1, le=100)] = 30


class FailoverList(Struct, frozen=True):
    """The latest failovers without their partitions, newest first. selected: None if it is not known.

    outages: the latest times without a majority, newest first.
    """

    failovers: list[FailoverTimeline]
    selected: FailoverTimeline | None
    missing_nodes: list[int]
    outages: list[QuorumOutage]


class EventRoutes:
    """Shows the events of all nodes. Lists of partitions leave out the topics that the caller may not describe."""

    def __init__(
        self, exchange: EventExchange, metadata: Metadata, authorizer: Authorizer, clock: Clock, lease_ms: int
    ) -> None:
        self._clock = clock
        self._lease_ms = lease_ms
        self._metadata = metadata
        self._exchange = exchange
        self._authorizer = authorizer

    @route("GET", "/events")
    async def list_events(self, caller: Caller, request: EventsRequest) -> EventList:
        """List the latest events of all nodes: elections, fencing, changes of leaders and ISRs, steps of failovers."""
        missing_nodes = await self._authorize_and_refresh(caller)
        latest = self._exchange.buffer.events_by_time(request.kind)[::-1][: request.limit]
        events = [
            replace(
                event,
                partitions=tuple(partition for partition in event.partitions if self._shows(caller, partition.topic)),
            )
            async for event in in_slices(latest)
        ]
        return EventList(events, missing_nodes)

    @route("GET", "/failovers")
    async def list_failovers(self, caller: Caller, request: FailoversRequest) -> FailoverList:
        """List the latest failovers with the measured time of each step, and the times without a majority."""
        missing_nodes = await self._authorize_and_refresh(caller)
        buffer = self._exchange.buffer
        image = self._metadata.image
        serving_at = {node_id: image.offset for node_id, broker in image.brokers.items() if broker.eligible}
        assembler = FailoverAssembler(buffer.events_by_time(), buffer.complete_after_ms(STEP_KINDS), serving_at)
        latest = assembler.latest_failovers(request.limit)
        selected = assembler.failover_by_id(request.id) if request.id else next(iter(latest), None)
        if selected is not None:
            selected = replace(
                selected,
                partitions=[partition for partition in selected.partitions if self._shows(caller, partition.topic)],
            )
        roles = buffer.events_by_time(["quorum_role"])
        outages = find_outages(roles, self._lease_ms, self._clock.wall_ms(), image.brokers.keys() - missing_nodes)
        failovers = [replace(failover, partitions=[]) for failover in latest]
        return FailoverList(failovers, selected, missing_nodes, outages[: request.limit])

    async def _authorize_and_refresh(self, caller: Caller) -> list[int]:
        self._authorizer.authorize(caller, "DescribeQuorum", CLUSTER, CLUSTER_NAME)
        return await self._exchange.refresh_buffer()

    def _shows(self, caller: Caller, topic: str) -> bool:
        return self._authorizer.allows(caller, "Metadata", TOPIC, topic)
