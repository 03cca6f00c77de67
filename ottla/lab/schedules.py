"""Schedules of faults for simulated clusters. They are data, so that they can be drawn at random, written by hand, or
shrunk by hypothesis.

A schedule uses the classes of `faults.py`, which work on every kind of cluster, and the classes below, which need a
simulated one. It does not end single faults: `StartAll`, `HealAll` and `FreeDisks` end all faults of a kind.
"""

import asyncio
from collections.abc import Iterable, Sequence
from typing import Any

from ottla.lab.faults import Cut, CutOneWay, FullDisk, Isolate, IsolateIncoming, IsolateOutgoing, Kill, PowerCut
from ottla.lab.sim_cluster import SimCluster

# Used instead of a node id: the leader of partition 0 of TOPIC, or of the metadata quorum, at the time of the fault.
LEADER, CONTROLLER = 0, -1
TOPIC = "t"
SLOW_S = (0.0002, 0.12)
NORMAL_S = (0.0002, 0.002)
BREAK_CHANCE = 0.01
SLOW_SYNC_S = 0.1


class SimClusterFault:
    """The base class of faults that affect a whole simulated cluster."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster


class SimNodeFault:
    """The base class of faults that affect one node of a simulated cluster."""

    def __init__(self, cluster: SimCluster, victim: int) -> None:
        self._cluster = cluster
        self._victim = victim


class StartAll(SimClusterFault):
    """Starts all nodes that are down."""

    async def apply(self) -> None:
        self._cluster.start_all()


class HealAll(SimClusterFault):
    """Restores all links between nodes."""

    async def apply(self) -> None:
        self._cluster.heal_all()


class FreeDisks(SimClusterFault):
    """Frees the space on all disks, and restores their normal speed."""

    async def apply(self) -> None:
        for each in self._cluster.nodes:
            each.disk.capacity = None
            each.disk.sync_seconds = self._cluster.sync_seconds


class Restart(SimNodeFault):
    """Restarts a node with a controlled shutdown."""

    async def apply(self) -> None:
        await self._cluster.node(self._victim).leave()
        self._cluster.start_all()


class SlowNetwork(SimClusterFault):
    """Delays every message by up to SLOW_S. The next SlowNetwork in a schedule ends it."""

    async def apply(self) -> None:
        network = self._cluster.network
        network.delay_s = SLOW_S if network.delay_s != SLOW_S else NORMAL_S


class BreakingConnections(SimClusterFault):
    """Breaks connections at random, which is how lost messages show over TCP. The next one in a schedule ends it."""

    async def apply(self) -> None:
        network = self._cluster.network
        network.break_chance = 0.0 if network.break_chance else BREAK_CHANCE


class FailingDisk(SimNodeFault):
    """Makes every sync of a node fail."""

    path_prefix = ""
    """Only the files whose paths begin with this text are affected."""

    async def apply(self) -> None:
        self._cluster.node(self._victim).disk.failing = self.path_prefix


class FailingLogs(FailingDisk):
    """Makes every sync of the logs of TOPIC fail on a node. Its metadata log still works."""

    path_prefix = f"{TOPIC}-"


class SlowDisk(SimNodeFault):
    """Makes every sync of a node take SLOW_SYNC_S."""

    async def apply(self) -> None:
        self._cluster.node(self._victim).disk.sync_seconds = (SLOW_SYNC_S, SLOW_SYNC_S)


# Each fault with the number of nodes that it names; 0 means the whole cluster. Repeated ones are drawn more often.
DRAWN: Sequence[tuple[type[Any], int]] = (
    *((Kill, 1), (PowerCut, 1), (StartAll, 0)) * 3,
    *((PowerCut, 0), (HealAll, 0), (HealAll, 0), (BreakingConnections, 0)),
    *((FullDisk, 1), (FreeDisks, 0), (FailingDisk, 1), (FailingLogs, 1)),
    *((SlowNetwork, 0), (SlowNetwork, 0)),
    *((Cut, 2), (CutOneWay, 2), (Isolate, 1), (IsolateIncoming, 1), (IsolateOutgoing, 1)),
)
CRASHES = (Kill, PowerCut)


class ScheduledFault:
    """A fault and its time. at_s: seconds since the schedule began. victims: node ids, LEADER or CONTROLLER."""

    def __init__(self, at_s: float, kind: type[Any], *victims: int) -> None:
        """kind: a class with an `apply` method, constructed with the cluster and the victims."""
        self.at_s = at_s
        self.kind = kind
        self.victims = victims

    def __repr__(self) -> str:
        arguments = [f"{self.at_s:g}", self.kind.__name__, *map(str, self.victims)]
        return f"ScheduledFault({', '.join(arguments)})"


def random_faults(cluster: SimCluster, seconds: float) -> list[ScheduledFault]:
    """Draw a schedule from the seed of the cluster."""
    rng = cluster.stream("faults")
    faults = []
    at_s = rng.uniform(0.2, 1.0)
    while at_s < seconds:
        node = rng.choice(cluster.ids)
        other = rng.choice([each for each in cluster.ids if each != node] or cluster.ids)
        kind, count = rng.choice(DRAWN)
        faults.append(ScheduledFault(at_s, kind, *(node, other)[:count]))
        if kind in CRASHES and count == 0:
            faults.append(ScheduledFault(at_s, StartAll))
        elif kind in CRASHES and rng.random() < 0.6:
            faults.append(ScheduledFault(at_s + rng.uniform(0.1, 1.0), StartAll))
        at_s += rng.expovariate(1.2)
    return faults


async def inject_faults(cluster: SimCluster, schedule: Iterable[ScheduledFault], seconds: float) -> None:
    """Inject the faults of a schedule at their times, then wait until `seconds` have passed since the start."""
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    for fault in sorted(schedule, key=lambda each: each.at_s):
        await asyncio.sleep(max(0.0, began_s + fault.at_s - loop.time()))
        victims = [_resolved(cluster, each) for each in fault.victims]
        await fault.kind(cluster, *victims).apply()
    await asyncio.sleep(max(0.0, began_s + seconds - loop.time()))


def _resolved(cluster: SimCluster, victim: int) -> int:
    if victim > 0:
        return victim
    found = leader_id(cluster) if victim == LEADER else controller_id(cluster)
    return found or 1


def leader_id(cluster: SimCluster, partition: int = 0) -> int | None:
    """Return the leader of a partition of TOPIC, according to the newest metadata that a live node has."""
    images = [broker.image for broker in cluster.brokers()]
    newest = max(images, key=lambda image: image.offset, default=None)
    found = newest.partition(TOPIC, partition) if newest is not None else None
    return found.leader if found is not None and found.leader > 0 else None


def controller_id(cluster: SimCluster) -> int | None:
    """Return the leader of the metadata quorum in the highest term that a live node knows."""
    nodes = [broker.driver.node for broker in cluster.brokers()]
    newest = max(nodes, key=lambda node: node.term, default=None)
    return newest.leader_id if newest is not None else None
