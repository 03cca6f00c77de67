"""The interface through which tests and chaos runs inject faults into embedded, simulated and real nodes."""

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Literal, NamedTuple, Protocol

from ottla.client.records import TopicPartition
from ottla.common.concurrency import run_to_their_ends
from ottla.errors import ErrorCode, OttlaError
from ottla.test_cluster.interception import Interception

if TYPE_CHECKING:
    from ottla.cluster.peers.links import Links

Action = Literal[
    "kill", "stop", "power-cut", "start", "upgrade", "pause", "resume", "fill-disk", "free-disk", "move", "recover"
]
"""What can be done to one node. The hooks of `ottla chaos` have the same names.

- "kill" ends the process at once, "stop" shuts it down in a controlled way, and "power-cut" also loses unsynced data.
- "start" starts a node that is down, and "upgrade" starts it with a newer release. Neither waits until it serves.
- "pause" freezes the process until "resume". Its connections stay open.
- "fill-disk" leaves no free space until "free-disk".
- "move" gives a stopped node another address, and "recover" runs `ottla quorum recover` on it.
"""


class FaultUnavailableError(OttlaError):
    """This cluster does not support the fault or the request. The message says which kind of cluster does."""

    code = ErrorCode.UNSUPPORTED_VERSION


class PartitionInfo(NamedTuple):
    """The current state of a partition."""

    leader: int
    """It is -1 while there is no leader."""
    isr: tuple[int, ...]
    replicas: tuple[int, ...]


class ClusterState(NamedTuple):
    """The newest metadata that any reachable node has."""

    controller: int
    """It is -1 while there is no controller."""
    partitions: Mapping[TopicPartition, PartitionInfo]
    without_lease: frozenset[int] = frozenset()
    """Reachable nodes whose session the controller has not confirmed. It may be about to remove them from the ISRs."""
    degraded: frozenset[int] = frozenset()
    """Nodes that are, or may be about to be, known as degraded. Measurements reach the controller with a delay."""


class FaultTarget(Protocol):
    """A cluster whose nodes can be subjected to faults."""

    @property
    def ids(self) -> tuple[int, ...]:
        """Return the ids of all nodes, including those that are not running."""
        ...

    async def perform(self, action: Action, node: int) -> None:
        """Perform an action on a node. Raises OttlaError if it fails, or if the cluster does not support it."""
        ...


async def perform_on_all(target: FaultTarget, action: Action, nodes: Iterable[int]) -> None:
    """Perform an action on several nodes at once. An error for one node does not keep it from the others."""
    await run_to_their_ends(target.perform(action, node) for node in nodes)


class Nodes(FaultTarget, Protocol):
    """Adds what a test needs to wait for the effect of a fault. An unsupported fault raises FaultUnavailableError."""

    @property
    def links(self) -> Links:
        """Return the links between the nodes, which faults cut and delay."""
        ...

    @property
    def reachable(self) -> frozenset[int]:
        """Return the nodes that can vote: running, not paused, connected to another node, and with free disk space."""
        ...

    @property
    def without_faults(self) -> frozenset[int]:
        """Return the reachable nodes that can reach all other reachable nodes: no fault keeps them out of sync."""
        ...

    def note(self, text: str) -> None:
        """Write a line about a fault to the log of the nodes."""
        ...

    async def state(self) -> ClusterState:
        """Return the current state of the cluster."""
        ...

    @property
    def has_majority(self) -> bool:
        """Return whether enough nodes can reach each other to elect a leader."""
        return len(self.reachable) > len(self.ids) // 2

    async def start(self, *nodes: int) -> None:
        """Start nodes and wait until they serve clients. Returns at once while there is no majority."""
        for node in nodes:
            await self.perform("start", node)
        if self.has_majority:
            await self.wait_until_serving(nodes)

    async def wait_until_serving(self, nodes: Sequence[int]) -> None:
        """Wait until these nodes serve clients, except those that another fault cuts off."""
        ...

    def intercept(self, interception: Interception) -> None:
        """Give requests of Kafka clients another response. The newest of several matching interceptions applies."""
        ...

    def let_through(self, interception: Interception) -> None:
        """Remove an interception."""
        ...
