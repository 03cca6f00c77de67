"""The operations that faults need from a cluster. Embedded, simulated and real processes implement them."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol

from ottla.client.records import TopicPartition
from ottla.errors import ErrorCode, OttlaError
from ottla.lab.interception import Interception


class FaultUnavailableError(OttlaError):
    """This cluster does not support the fault or the request. The message says which kind of cluster does."""

    code = ErrorCode.UNSUPPORTED_VERSION


class PartitionInfo(NamedTuple):
    """The current state of a partition. leader: -1 while there is none. isr: the in-sync replicas."""

    leader: int
    isr: tuple[int, ...]
    replicas: tuple[int, ...]


class ClusterState(NamedTuple):
    """The newest metadata that any reachable node has.

    controller: -1 while there is none. without_lease: reachable nodes whose session the controller has not confirmed,
    for example since they were paused. It may be about to remove them from the in-sync replicas.
    """

    controller: int
    partitions: Mapping[TopicPartition, PartitionInfo]
    without_lease: frozenset[int] = frozenset()


class Nodes(Protocol):
    """A cluster whose nodes can be subjected to faults. An unsupported fault raises FaultUnavailableError."""

    @property
    def ids(self) -> Sequence[int]:
        """Return the ids of all nodes, including those that are not running."""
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

    async def kill(self, *nodes: int) -> None:
        """Kill nodes at once, without a controlled shutdown."""
        ...

    async def cut_power(self, *nodes: int) -> None:
        """Kill nodes at once. Data that was not yet synced to disk is lost."""
        ...

    async def start(self, *nodes: int) -> None:
        """Start nodes and wait until they serve clients. Returns at once while there is no majority."""
        ...

    def pause(self, node: int) -> None:
        """Freeze a node. Its connections stay open."""
        ...

    def resume(self, node: int) -> None:
        """Let a paused node continue."""
        ...

    def cut(self, source: int, target: int) -> None:
        """Cut the link from one node to another."""
        ...

    def heal(self, source: int, target: int) -> None:
        """Undo one `cut`."""
        ...

    def slow_down(self, source: int, target: int, by_s: float) -> None:
        """Add a delay from one node to another. A negative number reduces it."""
        ...

    def fill_disk(self, node: int) -> None:
        """Fill a node's disk."""
        ...

    def free_disk(self, node: int) -> None:
        """Free the space on a node's disk."""
        ...

    def intercept(self, interception: Interception) -> None:
        """Give requests of Kafka clients another response. The newest of several matching interceptions applies."""
        ...

    def let_through(self, interception: Interception) -> None:
        """Remove an interception."""
        ...
