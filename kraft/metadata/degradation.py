"""Brokers that are alive but degraded: what they measure, and what the controller concludes.

Heartbeats carry the measurements, and their replies the conclusion. `soft_state/health_judge.py` decides.
"""

from collections.abc import Container, Iterable, Mapping
from enum import Enum
from typing import Annotated

from msgspec import Meta, Struct

NO_PEER = -1
Milliseconds = Annotated[int, Meta(ge=0)]


class Reason(Enum):
    """Why a broker is degraded. The values appear in logs and metrics."""

    DISK_FULL = "disk_full"
    NO_FILE_DESCRIPTORS = "no_file_descriptors"
    SLOW_DISK = "slow_disk"
    SLOW_RESPONSES = "slow_responses"
    SLOW_LINK = "slow_link"
    BROKEN_LINK = "broken_link"


SLOW_BROKER = frozenset([Reason.SLOW_DISK, Reason.SLOW_RESPONSES])
DELAYS_COMMITS = SLOW_BROKER | {Reason.NO_FILE_DESCRIPTORS}
"""Such a broker leaves the ISRs that can spare it. A full one leaves an ISR only when it refuses a record."""

_DESCRIPTIONS = {
    Reason.DISK_FULL: "its disk is full",
    Reason.NO_FILE_DESCRIPTORS: "it cannot open more files",
    Reason.SLOW_DISK: "its disk is far slower than the others'",
    Reason.SLOW_RESPONSES: "it responds far more slowly than the others",
    Reason.SLOW_LINK: "records wait for seconds to be replicated between it and node {}",
    Reason.BROKEN_LINK: "its link to node {} is broken",
}


class Degradation(Struct, frozen=True, array_like=True):
    """A fault of a broker, or of the link between two brokers."""

    node_id: int
    reason: Reason
    peer_id: int = NO_PEER
    """The other end of a link, which has the higher id. It is unknown which end is at fault."""

    @property
    def nodes(self) -> tuple[int, ...]:
        """The broker, or both ends of the link."""
        return (self.node_id,) if self.peer_id == NO_PEER else (self.node_id, self.peer_id)

    @property
    def description(self) -> str:
        """The fault in words, to follow "node 2 is degraded: "."""
        return _DESCRIPTIONS[self.reason].format(self.peer_id)


class Lateness(Struct, frozen=True, array_like=True):
    """How the records of a leader have waited for one broker, which may be the leader itself.

    A broker is late while a record has waited a second for it (`cluster/replication/late_replicas.py`).
    """

    recent_ms: Milliseconds
    """For how much of the last ten seconds it was late."""
    is_late: bool
    holds_up_commits: bool
    """It is late, and a high watermark waits for it."""


class Measurements(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a broker has measured in the last seconds. A duration is the shortest of several attempts."""

    sync_ms: Milliseconds | None = None
    """The duration of a sync of one byte. None: the broker has had no reason to measure it."""
    round_trip_ms: Mapping[int, Milliseconds] = {}
    """The duration of a ping, by peer. It grows while the peer does not answer."""
    write_load_ms: Milliseconds = 0
    """How long a modest disk would work on what this broker writes in a second."""
    lacks_descriptors: bool = False
    reads_slowly: bool = False
    """Whether its subscriptions have lately waited for its disk. No leader can send it records meanwhile."""
    lateness: Mapping[int, Lateness] = {}
    """The brokers that were late recently with the records that this one leads."""


class Health(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What the controller has concluded about all brokers."""

    degradations: tuple[Degradation, ...] = ()
    waiting: tuple[Degradation, ...] = ()
    """The degradations whose faults are gone. They count only where healthy brokers are enough."""
    stopping: tuple[int, ...] = ()
    """The brokers that have asked to stop, so that partitions need their degraded replicas. Empty if there are none."""
    damaged: tuple[int, ...] = ()
    """The brokers that have a damaged replica."""
    compares_syncs: bool = False
    """Whether all brokers must measure `sync_ms`, because one of them may have a slow disk."""

    def present(self) -> Health:
        """Return the same without the degradations that only wait for their end."""
        degradations = tuple(fault for fault in self.degradations if fault not in self.waiting)
        return Health(degradations=degradations, stopping=self.stopping)

    def brokers(self, reasons: Container[Reason] = frozenset(Reason)) -> frozenset[int]:
        """Return the brokers that are degraded for one of these reasons, without those that only have a bad link."""
        return frozenset(
            fault.node_id for fault in self.degradations if fault.peer_id == NO_PEER and fault.reason in reasons
        )

    def affected(self) -> frozenset[int]:
        """Return the degraded brokers and the ends of broken and slow links. Elections prefer other brokers."""
        return frozenset(node_id for fault in self.degradations for node_id in fault.nodes)

    def unreachable_from(self, node_id: int, reasons: Container[Reason] = frozenset(Reason)) -> frozenset[int]:
        """Return the brokers whose links to this one are bad for one of these reasons."""
        faults = (fault for fault in self.degradations if node_id in fault.nodes and fault.reason in reasons)
        return frozenset(end for fault in faults for end in fault.nodes) - {node_id}

    def better_controllers(self, controller_id: int, voters: frozenset[int], live: frozenset[int]) -> frozenset[int]:
        """Return the voters that should replace the controller; none if it should stay.

        A slow controller is replaced if the others can commit without the slow voters. A slow link may drop the ISR
        changes that would end the wait for it, so a voter with fewer bad links is better, too. The broker that causes
        slow links is an end of them all, so the role never returns to it.
        """
        slow = self.brokers(SLOW_BROKER)
        healthy = (voters & live) - slow
        if controller_id in slow:
            return healthy if len(healthy) > len(voters) // 2 else frozenset()
        slow_links = len(self.unreachable_from(controller_id, [Reason.SLOW_LINK]))
        return frozenset(voter for voter in healthy if len(self.unreachable_from(voter)) < slow_links)

    def relay(self, source: int, target: int, brokers: Iterable[int]) -> int | None:
        """Return a broker with good links to both ends of a bad link, if possible a healthy one. Otherwise None."""
        if target not in self.unreachable_from(source):
            return None
        candidates = set(brokers) - self.unreachable_from(source) - self.unreachable_from(target)
        return min(candidates - self.brokers() or candidates, default=None)


HEALTHY = Health()


def needed_replicas(min_insync_replicas: int, replicas: int) -> int:
    """Return the size below which an ISR never shrinks because a broker or a link is degraded."""
    return min(max(2, min_insync_replicas), replicas)
