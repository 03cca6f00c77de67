"""Applies the lab's faults to this node when any node asks for it. Every fault ends by itself."""

import asyncio
import secrets
from typing import TYPE_CHECKING, Annotated, Literal, Protocol

from msgspec import Meta, Struct

from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.kraft.driver import RaftDriver
from ottla.kraft.metadata.errors import InvalidRequestError, PolicyViolationError

if TYPE_CHECKING:
    from ottla.cluster.peers.links import Links

log = get_logger("lab")

SLOW_DELAY_S = 0.1
REPLY_DELAY_S = 0.1
"""The time that a process leaves for its reply before it kills or pauses itself."""
PLAN_LIFETIME_MS = 60_000

FaultName = Literal["kill", "pause", "isolate", "slow"]
LoadRate = Annotated[int, Meta(ge=1, le=5000)]


class LabFault(Struct, frozen=True):
    """A fault, named as in `ottla chaos`. duration_s: a killed node of `ottla local` starts again after this time."""

    node_id: int
    fault: FaultName
    duration_s: Annotated[int, Meta(ge=1, le=60)] = 5


class LabPlan(Struct, frozen=True):
    """The actions that a page continues with after it has moved to another node. rate: that of its load, if any."""

    fault: LabFault
    rate: LoadRate | None = None


class LabCommand(Struct, frozen=True):
    """A request to a node. Without a field, it only asks for the state."""

    fault: LabFault | None = None
    heals: bool = False
    ticket: str = ""
    """Takes the plan that has this ticket."""


class OwnLabState(Struct, frozen=True):
    """A node's state. faults: those that it can apply; none without `lab.enable`. fault: the active one, if any."""

    role: str
    faults: list[FaultName]
    fault: str
    until_ms: int
    plan: LabPlan | None = None


ASK_LAB: RpcMethod[LabCommand, OwnLabState] = RpcMethod("Lab", LabCommand, OwnLabState, TrafficClass.CLIENTS)


class LabProcess(Protocol):
    """A process that runs nothing but one node."""

    def kill_process(self, restart_after_s: float) -> None:
        """End the process at once."""
        ...

    def pause_process(self, duration_s: float) -> None:
        """Stop the process for this time."""
        ...


class OwnFaults:
    """Owns the active fault of this node."""

    def __init__(
        self, rpc: PeerRpc, driver: RaftDriver, clock: Clock, links: Links | None, process: LabProcess | None
    ) -> None:
        self.peers = rpc.register(ASK_LAB, self)
        self.node_id = rpc.node_id
        self.is_enabled = links is not None
        self._driver = driver
        self._clock = clock
        self._links = links
        """None without `lab.enable`."""
        self._process = process
        """None if the node is part of another program."""
        self._fault = ""
        self._until_ms = 0
        self._end_timer: asyncio.TimerHandle | None = None
        self._plan: tuple[str, int, LabPlan] | None = None

    async def handle_rpc(self, command: LabCommand) -> OwnLabState:
        """Carry out a command, and return the state. Raises PolicyViolationError, InvalidRequestError."""
        if command.fault is not None:
            self._begin_fault(command.fault)
        elif command.heals and self._fault in ("isolate", "slow"):
            self._end_fault()
        plan = self._take_plan(command.ticket) if command.ticket else None
        return OwnLabState(self._driver.node.role.value, self._possible_faults(), self._fault, self._until_ms, plan)

    def keep_plan(self, plan: LabPlan) -> str:
        """Keep a plan for a minute, instead of an earlier one. Returns the ticket with which it can be taken once."""
        self._plan = secrets.token_hex(16), self._clock.now_ms() + PLAN_LIFETIME_MS, plan
        return self._plan[0]

    def _take_plan(self, ticket: str) -> LabPlan | None:
        if self._plan is None or not secrets.compare_digest(self._plan[0].encode(), ticket.encode()):
            return None
        (_, expiry_ms, plan), self._plan = self._plan, None
        return plan if self._clock.now_ms() < expiry_ms else None

    def _possible_faults(self) -> list[FaultName]:
        if not self.is_enabled:
            return []
        return ["isolate", "slow"] if self._process is None else ["kill", "pause", "isolate", "slow"]

    def _begin_fault(self, request: LabFault) -> None:
        if self._links is None:
            raise lab_disabled(self.node_id)
        if request.fault not in self._possible_faults():
            raise PolicyViolationError(
                f"node {self.node_id} runs inside another program, which the lab does not {request.fault}: isolate it"
            )
        if self._fault:
            raise InvalidRequestError(f"node {self.node_id} already has the fault {self._fault}: wait until it ends")
        log.warning("the lab applies a fault to this node", fault=request.fault, seconds=request.duration_s)
        loop = asyncio.get_running_loop()
        self._fault, self._until_ms = request.fault, self._clock.wall_ms() + 1000 * request.duration_s
        self._end_timer = loop.call_later(request.duration_s, self._end_fault)
        if request.fault in ("isolate", "slow"):
            self._impair_links(self._links, request.fault)
        else:
            assert self._process is not None
            action = self._process.kill_process if request.fault == "kill" else self._process.pause_process
            loop.call_later(REPLY_DELAY_S, action, request.duration_s)

    def _impair_links(self, links: Links, fault: FaultName) -> None:
        for peer in {member.node_id for member in self._driver.node.membership.members} - {self.node_id}:
            if fault == "isolate":
                links.cut(self.node_id, peer)
                links.cut(peer, self.node_id)
            else:
                # Only in this direction: a sender combines what waits, but received frames would queue up.
                links.slow_down(self.node_id, peer, SLOW_DELAY_S)

    def _end_fault(self) -> None:
        assert self._links is not None
        assert self._end_timer is not None
        log.info("the lab's fault has ended", fault=self._fault)
        self._end_timer.cancel()
        self._links.heal_all()
        self._links.end_delays()
        self._fault, self._until_ms = "", 0


def lab_disabled(node_id: int) -> PolicyViolationError:
    """Return the error of a node without a lab."""
    return PolicyViolationError(f"node {node_id} has no lab: start it with lab.enable=true, but never in production")
