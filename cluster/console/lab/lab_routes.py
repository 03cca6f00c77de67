"""The console's operations for the lab."""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Annotated, NamedTuple

import msgspec
from msgspec import Meta, Struct

from ottla.cluster.console.events.cluster_event import ClusterEvent
from ottla.cluster.console.events.event_exchange import EventExchange
from ottla.cluster.console.lab.load_messages import LoadRequest, LoadSample
from ottla.cluster.console.lab.own_faults import (
    FaultName,
    LabCommand,
    LabFault,
    LabPlan,
    OwnFaults,
    OwnLabState,
    lab_disabled,
)
from ottla.cluster.console.routes import ApiRequest, NoParameters, route
from ottla.cluster.console.views.node_condition import NodeCondition, if_current, node_condition
from ottla.cluster.console.views.state_survey import StateSurvey
from ottla.cluster.console.worker_process import ConsoleWorker
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.peers.network import PeerGoneError
from ottla.cluster.security.audit.audit_log import AuditLog
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import CLUSTER
from ottla.cluster.security.caller import Caller
from ottla.common.clock import Clock
from ottla.kraft.metadata.acls import CLUSTER_NAME
from ottla.kraft.metadata.errors import ResourceNotFoundError
from ottla.kraft.metadata_cache import Metadata

STATE_TIMEOUT_S = 0.3
COMMAND_TIMEOUT_S = 5.0


class LabNodeView(Struct, frozen=True, kw_only=True):
    """A node. role: in the quorum; None if the node does not answer. leads, replicas, in_sync: numbers of partitions;
    None if unknown. faults: those that it can apply. fault: the active one until `until_ms`, or the one from which it
    has not returned.
    """

    node_id: int
    role: str | None
    condition: NodeCondition
    leads: int | None
    replicas: int
    in_sync: int | None
    faults: list[FaultName]
    fault: str
    until_ms: int


class LabView(Struct, frozen=True):
    """The nodes of the lab."""

    nodes: list[LabNodeView]


class LabNodeRequest(Struct, frozen=True):
    """Selects a node."""

    node_id: int


class LabTicket(Struct, frozen=True):
    """Identifies a plan and the node that keeps it."""

    node_id: int
    ticket: Annotated[str, Meta(min_length=1, max_length=64)]


class LabParts(NamedTuple):
    """The parts of a node that the lab uses."""

    faults: OwnFaults
    exchange: EventExchange
    metadata: Metadata
    survey: StateSurvey
    clock: Clock
    authorizer: Authorizer
    audit: AuditLog | None
    """None on a node without security settings."""
    worker: ConsoleWorker


class LabRoutes:
    """Checks `lab.enable` and the caller's rights, and passes faults to their nodes and loads to the worker."""

    def __init__(self, parts: LabParts) -> None:
        self._parts = parts
        self._peers = parts.faults.peers

    @route("GET", "/lab")
    async def show_lab(self, caller: Caller, _request: NoParameters) -> LabView:
        """Show each node with its role, its partitions and its fault."""
        self._admit(caller, "DescribeQuorum")
        cluster = await self._parts.survey.current_state()
        nodes = sorted(cluster.image.brokers)
        states = await asyncio.gather(
            *(self._peers.call_or_none(node_id, LabCommand(), STATE_TIMEOUT_S) for node_id in nodes)
        )
        leads, replicas, in_sync = Counter[int](), Counter[int](), Counter[int]()
        async for _, _, partition in in_slices(cluster.image.partitions()):
            leads[partition.leader] += 1
            replicas.update(partition.replicas)
            in_sync.update(partition.isr)
        views = []
        for node_id, state in zip(nodes, states, strict=True):
            fault, until_ms = (state.fault, state.until_ms) if state else self._unended_fault(node_id)
            view = LabNodeView(
                node_id=node_id,
                role=state.role if state else None,
                condition=node_condition(cluster, node_id),
                leads=if_current(cluster, node_id, leads[node_id]),
                replicas=replicas[node_id],
                in_sync=if_current(cluster, node_id, in_sync[node_id]),
                faults=state.faults if state else [],
                fault=fault,
                until_ms=until_ms,
            )
            views.append(view)
        return LabView(views)

    @route("POST", "/lab/faults")
    async def apply_fault(self, caller: Caller, request: LabFault) -> OwnLabState:
        """Kill, pause, isolate or slow down a node for a limited time."""
        self._admit(caller, "/api/v1/lab")
        await self._audit(caller, f"node:{request.node_id}", f"{request.fault} for {request.duration_s} s")
        state = await self._command(request.node_id, LabCommand(fault=request))
        now_ms, own = self._parts.clock.wall_ms(), self._parts.faults.node_id
        event = ClusterEvent(now_ms, "lab_fault", own, request.node_id, request.fault, until_ms=state.until_ms)
        self._parts.exchange.buffer.add_event(event)
        return state

    @route("DELETE", "/lab/faults/{node_id}")
    async def heal_node(self, caller: Caller, request: LabNodeRequest) -> OwnLabState:
        """End the isolation or the slowness of a node early."""
        self._admit(caller, "/api/v1/lab")
        await self._audit(caller, f"node:{request.node_id}", "heal")
        return await self._command(request.node_id, LabCommand(heals=True))

    @route("POST", "/lab/plans")
    async def keep_plan(self, caller: Caller, request: LabPlan) -> LabTicket:
        """Keep a plan for a page that moves to another node. Its URL has only the ticket: no link can cause a fault."""
        self._admit(caller, "/api/v1/lab")
        return LabTicket(self._parts.faults.node_id, self._parts.faults.keep_plan(request))

    @route("DELETE", "/lab/plans/{node_id}/{ticket}")
    async def take_plan(self, caller: Caller, request: LabTicket) -> LabPlan:
        """Return a plan, once."""
        self._admit(caller, "/api/v1/lab")
        plan = (await self._command(request.node_id, LabCommand(ticket=request.ticket))).plan
        if plan is None:
            raise ResourceNotFoundError(f"node {request.node_id} no longer has this plan: choose the fault again")
        return plan

    @route("POST", "/lab/load")
    async def run_load(self, caller: Caller, request: LoadRequest) -> AsyncGenerator[LoadSample]:
        """Produce to the topic `ottla-lab` and report four times a second, until the time is over or the request ends.

        The caller also needs the rights to create and write that topic.
        """
        self._admit(caller, "/api/v1/lab")
        await self._audit(caller, "load", f"{request.rate} records/s for at most {request.duration_s} s")
        # This method is not a generator, so it raises errors before the HTTP status is sent.
        return self._load_samples(ApiRequest("POST", "/lab/load", "", msgspec.json.encode(request), caller))

    async def _load_samples(self, request: ApiRequest) -> AsyncGenerator[LoadSample]:
        samples = await self._parts.worker.call_worker(request)
        assert isinstance(samples, AsyncGenerator)
        async with aclosing(samples):
            async for sample in samples:
                yield msgspec.json.decode(sample, type=LoadSample)

    def _admit(self, caller: Caller, request: str) -> None:
        self._parts.authorizer.authorize(caller, request, CLUSTER, CLUSTER_NAME)
        if not self._parts.faults.is_enabled:
            raise lab_disabled(self._parts.faults.node_id)

    async def _audit(self, caller: Caller, resource: str, detail: str) -> None:
        if self._parts.audit is not None:
            event = AuditEvent.of_caller(AuditKind.LAB_ACTION, caller, resource=resource, detail=detail)
            self._parts.audit.record_event(event)
            # The fault may end this node.
            await self._parts.audit.flush_briefly()

    async def _command(self, node_id: int, command: LabCommand) -> OwnLabState:
        if node_id not in self._parts.metadata.image.brokers:
            raise ResourceNotFoundError(f"there is no node {node_id}: `ottla cluster describe` lists the nodes")
        try:
            return await self._peers.call(node_id, command, COMMAND_TIMEOUT_S)
        except PeerGoneError as error:
            raise PeerGoneError(f"node {node_id} does not answer ({error}): wait until it is back") from error

    def _unended_fault(self, node_id: int) -> tuple[str, int]:
        """Return the fault that explains why a node does not answer, and its end."""
        events = self._parts.exchange.buffer.events_by_time(["lab_fault", "unfenced"])
        last = next((event for event in reversed(events) if event.broker == node_id), None)
        return (last.cause, last.until_ms) if last and last.cause in ("kill", "pause") else ("", 0)
