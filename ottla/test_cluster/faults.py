"""The faults that can be injected into a cluster.

`inject` returns when the fault has taken effect, `end` when the cluster has recovered from it. Both need a majority of
nodes that can reach each other; without one there is no leader, and they return without waiting.

Each fault has the name that it has in chaos scenarios: `PowerCut` is `power-cut`.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

from ottla.test_cluster.interception import Interception
from ottla.test_cluster.nodes import Action, ClusterState, Nodes, perform_on_all
from ottla.test_cluster.waiting import ConditionWait

MAX_WAIT_S = 60.0


class Fault(Protocol):
    """A fault that can be injected into a cluster."""

    async def inject(self) -> None:
        """Inject the fault, and wait until it has taken effect. Raises FaultUnavailableError, TimedOutError."""
        ...

    async def end(self) -> None:
        """Heal the fault, and wait until the cluster has recovered. Raises TimedOutError."""
        ...


class NodeFault:
    """The base class of faults that begin with one action on their victims, and end with another."""

    begin_action: Action
    end_action: Action
    causes_failover = False

    def __init__(self, nodes: Nodes, *victims: int) -> None:
        """Without victims, the fault affects all nodes."""
        self._nodes = nodes
        self._victims = victims or nodes.ids

    async def inject(self) -> None:
        """Begin the fault. If it causes a failover, wait until other nodes lead the victims' partitions."""
        await perform_on_all(self._nodes, self.begin_action, self._victims)
        if self.causes_failover:
            await led_by_others(self._nodes, self._victims)

    async def end(self) -> None:
        """End the fault, and wait until the victims are in sync."""
        if self.end_action == "start":
            await self._nodes.start(*self._victims)
        else:
            await perform_on_all(self._nodes, self.end_action, self._victims)
        await in_sync(self._nodes, self._victims)


class Kill(NodeFault):
    """Kills nodes, so that others take over."""

    begin_action, end_action, causes_failover = "kill", "start", True


class PowerCut(NodeFault):
    """Cuts the power of machines. Data that was not yet synced to disk is lost."""

    begin_action, end_action = "power-cut", "start"


class Pause(NodeFault):
    """Freezes a node, so that others take over."""

    begin_action, end_action, causes_failover = "pause", "resume", True


class FullDisk(NodeFault):
    """Fills the disk of a node, so that it cannot store more records."""

    begin_action, end_action = "fill-disk", "free-disk"


class CutLinks:
    """The base class of faults that cut directed links between nodes. Clients can still reach all nodes."""

    def __init__(self, nodes: Nodes, links: Sequence[tuple[int, int]], *victims: int) -> None:
        self._nodes = nodes
        self._links = links
        """Pairs of source and target."""
        self._victims = victims
        """The nodes that must be in sync again after the fault."""

    async def inject(self) -> None:
        """Cut the links."""
        for link in self._links:
            self._nodes.links.cut(*link)

    async def end(self) -> None:
        """Restore the links, and wait until the victims are in sync."""
        for link in self._links:
            self._nodes.links.heal(*link)
        await in_sync(self._nodes, self._victims)


class Isolate(CutLinks):
    """Cuts a node off from all other nodes, so that others take over."""

    def __init__(self, nodes: Nodes, victim: int) -> None:
        super().__init__(nodes, both_ways(victim, nodes.ids), victim)

    async def inject(self) -> None:
        """Cut the node off, and wait until other nodes lead its partitions."""
        await super().inject()
        await led_by_others(self._nodes, self._victims)


class Cut(CutLinks):
    """Cuts the connection between two nodes. Both can still reach the others."""

    def __init__(self, nodes: Nodes, first: int, second: int) -> None:
        super().__init__(nodes, both_ways(first, [second]), first, second)


class Slow:
    """Delays all traffic between a node and the others."""

    def __init__(self, nodes: Nodes, victim: int, by_s: float) -> None:
        self._nodes = nodes
        self._victim = victim
        self._by_s = by_s

    async def inject(self) -> None:
        """Add the delay."""
        self._add(self._by_s)

    async def end(self) -> None:
        """Remove the delay, and wait until the node is in sync."""
        self._add(-self._by_s)
        await in_sync(self._nodes, [self._victim])

    def _add(self, by_s: float) -> None:
        for way in both_ways(self._victim, self._nodes.ids):
            self._nodes.links.slow_down(*way, by_s)


class Intercept:
    """Gives requests of Kafka clients another response than the normal one."""

    def __init__(self, nodes: Nodes, interception: Interception) -> None:
        self._nodes = nodes
        self._interception = interception

    @property
    def count(self) -> int:
        """Return how many requests were intercepted so far."""
        return self._interception.count

    async def inject(self) -> None:
        """Start to intercept requests."""
        self._nodes.intercept(self._interception)

    async def end(self) -> None:
        """Stop intercepting requests."""
        self._nodes.let_through(self._interception)


def both_ways(node: int, others: Sequence[int]) -> list[tuple[int, int]]:
    """Return the directed links between a node and each of the others, in both directions."""
    ends = [(node, other) for other in others if other != node]
    return [way for one, other in ends for way in ((one, other), (other, one))]


async def led_by_others(nodes: Nodes, victims: Sequence[int]) -> None:
    """Wait until these nodes lead nothing. Raises TimedOutError."""

    def still_led(state: ClusterState) -> str:
        if state.controller in victims or state.controller < 0:
            return f"the controller is node {state.controller}"
        led = [partition for partition, info in state.partitions.items() if info.leader in victims]
        return f"node {state.partitions[led[0]].leader} leads {led[0][0]}-{led[0][1]}" if led else ""

    what = f"other nodes lead the partitions of node {', '.join(map(str, victims))}"
    await _wait_until(nodes, what, still_led)


async def in_sync(nodes: Nodes, members: Sequence[int]) -> None:
    """Wait until these nodes are in sync for all partitions that they replicate. Raises TimedOutError.

    After the last fault, also wait until no node is degraded, because it would leave the ISRs again.
    """

    def behind(state: ClusterState) -> str:
        if state.controller < 0:
            return "there is no controller"
        if waiting := state.without_lease & set(members):
            return f"the controller has not confirmed node {min(waiting)} yet"
        if state.degraded and nodes.without_faults == set(nodes.ids) and not nodes.links.has_faults:
            return f"node {min(state.degraded)} may be degraded"
        for (topic, partition), info in state.partitions.items():
            replicas = set(members) & set(info.replicas)
            # Another fault may keep the eligible leaders away, and no replica gets in sync without a leader.
            if not replicas or (info.leader < 0 and not nodes.reachable >= set(info.isr)):
                continue
            if info.leader < 0:
                return f"{topic}-{partition} has no leader"
            if out_of_sync := replicas - set(info.isr):
                return f"node {min(out_of_sync)} is not in sync with {topic}-{partition}"
        return ""

    what = f"node {', '.join(map(str, members))} is in sync again"
    await _wait_until(nodes, what, behind, frozenset(members))


async def _wait_until(
    nodes: Nodes, what: str, obstacle: Callable[[ClusterState], str], needed: frozenset[int] = frozenset()
) -> None:
    """Wait until there is no obstacle. Give up early when a majority or one of the needed nodes is missing."""
    waiting = ConditionWait(what, MAX_WAIT_S)
    while nodes.has_majority and nodes.without_faults >= needed:
        waiting.record_obstacle(obstacle(await nodes.state()))
        if waiting.over:
            return
        await asyncio.sleep(waiting.pause_s)
