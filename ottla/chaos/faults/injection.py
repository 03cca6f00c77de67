"""The base class of all kinds of faults."""

import asyncio
import random
from dataclasses import dataclass, field

from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.clients.recorded import ClientProgress, RecordedConsumer
from ottla.chaos.faults.failover import FailoverCheck
from ottla.chaos.observer import ClusterObserver
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ReplicaDamage
from ottla.chaos.targets.ports import ChaosTarget, OwnedTarget
from ottla.common.concurrency import wait_for_event
from ottla.test_cluster.nodes import Action, perform_on_all

FAILOVER_POLL_S = 0.02


@dataclass(frozen=True, kw_only=True)
class Injection:
    """One fault on certain nodes."""

    number: int
    """Identifies the fault within the test."""
    nodes: tuple[int, ...]
    seconds: float
    recovery_s: float
    """The scenario's `recovery_seconds`."""
    rng: random.Random
    target: ChaosTarget
    observer: ClusterObserver
    interrupted: asyncio.Event
    """Is set when all faults must end at once."""
    amount: float | None
    """The strength of the fault, if the scenario sets it."""
    files: str
    """The pattern of the files that may be damaged."""
    overlap: bool
    """Whether the faults of the scenario overlap."""
    is_lasting: bool
    """Whether the service must become normal again during the fault."""
    leader_commits_alone: bool
    """Whether the test's topic has `min.insync.replicas=1`."""
    damage: ReplicaDamage | None
    recorder: HistoryRecorder
    failover: FailoverCheck | None = None
    """Decides when a fault with `until_failover` ends."""
    held_at: list[float] = field(default_factory=list)
    """When each call of `hold()` for the fault's own duration began."""

    @property
    def owned(self) -> OwnedTarget:
        """The target, for a kind of fault that `needs_own_cluster`."""
        assert isinstance(self.target, OwnedTarget)
        return self.target

    async def perform(self, action: Action) -> None:
        """Perform an action on all nodes of the fault at once."""
        await perform_on_all(self.target, action, self.nodes)

    async def read_topic(self, timeout_s: float) -> None:
        """Let a new consumer read the test's topic from its start. It must receive records every `timeout_s`."""
        name, topic, partitions = f"reader-{self.number}", self.observer.topic, len(self.observer.layouts)
        setup = ClientSetup("grpc", self.target.grpc, topic, partitions, seed=name, sockets=self.target.sockets)
        try:
            await RecordedConsumer(name, setup, ClientProgress(), self.recorder).read_to_end(timeout_s)
        except TimeoutError:
            text = f"a new consumer received nothing for {timeout_s:g} s during a fault of node {self.nodes[0]}"
            self.recorder.record_violation("no-recovery", text)

    async def hold(self, seconds: float | None = None) -> None:
        """Wait for the duration of the fault, or for `seconds`, unless the test is interrupted."""
        now = self.recorder.now()
        if seconds is None:
            self.held_at.append(now)
        if seconds is None and self.failover is not None:
            node, earliest_end = self.nodes[0], now + self.seconds
            while not (self.interrupted.is_set() or await self.failover.has_ended(node, now, earliest_end)):
                await self.hold(FAILOVER_POLL_S)
            return
        await wait_for_event(self.interrupted, self.seconds if seconds is None else seconds)


class FaultKind:
    """A kind of fault, with the conditions under which the nemesis may inject it."""

    actions: tuple[str, ...] = ()
    """What the target must be able to perform."""
    needs_own_cluster = False
    is_exclusive = False
    """The fault needs a healthy cluster and overlaps with no other, because no cluster is expected to survive that."""
    changes = ""
    """Two faults that change the same thing, such as "clocks", are never active at once."""
    occupies_nodes = True
    """The fault waits until its nodes have no other fault, and they get no other one meanwhile."""
    affects_all = False
    """The role of the fault is always "all"."""
    extends_test = False
    """The schedule of the other faults stands still until this exclusive fault has ended."""
    can_wait_for_failover = False
    """The fault is active during one call of `Injection.hold()`, so `until_failover` can prolong it."""

    def can_affect(self, target: ChaosTarget, node: int, files: str) -> bool:  # noqa: ARG002
        """Return whether a node has what the fault needs. If it has not, the nemesis takes another node."""
        return True

    async def apply_fault(self, injection: Injection) -> str:
        """Inject the fault, hold it and end it. Returns its observed effect, "" for none. Raises ChaosError."""
        raise NotImplementedError
