"""The nodes of an external cluster. They can be observed, but not subjected to faults."""
# ruff: noqa: ARG002  # All faults are refused, whatever their arguments.

from collections.abc import Sequence
from typing import NoReturn

from ottla.client.kafka.client import KafkaClient
from ottla.client.records import TopicPartition
from ottla.lab.interception import Interception
from ottla.lab.nodes import ClusterState, FaultUnavailableError, PartitionInfo
from ottla.wire.messages.metadata import MetadataResponse


class OutsideNodes:
    """Implements Nodes for an external cluster. Every fault raises FaultUnavailableError."""

    refusal = "an external cluster does not support faults; use `ottla.Embedded`"

    def __init__(self, client: KafkaClient, ids: Sequence[int]) -> None:
        self._client = client
        self._ids = tuple(ids)

    @property
    def ids(self) -> Sequence[int]:
        """Return the brokers that were known at the start."""
        return self._ids

    @property
    def reachable(self) -> frozenset[int]:
        """Return all nodes."""
        return frozenset(self._ids)

    @property
    def without_faults(self) -> frozenset[int]:
        """Return all nodes."""
        return self.reachable

    def note(self, text: str) -> None:
        """Do nothing: there is no access to the log of the nodes."""

    async def state(self) -> ClusterState:
        """Return the state from the brokers' metadata. Apache Kafka reports a random broker as the controller."""
        found = await self._client.refresh_metadata()
        return ClusterState(found.controller_id, partition_states(found))

    async def kill(self, *nodes: int) -> None:
        """Refuse to kill nodes."""
        self._refuse()

    async def cut_power(self, *nodes: int) -> None:
        """Refuse to cut the power."""
        self._refuse()

    async def start(self, *nodes: int) -> None:
        """Refuse to start nodes."""
        self._refuse()

    def pause(self, node: int) -> None:
        """Refuse to pause a node."""
        self._refuse()

    def resume(self, node: int) -> None:
        """Refuse to resume a node."""
        self._refuse()

    def cut(self, source: int, target: int) -> None:
        """Refuse to cut a link."""
        self._refuse()

    def heal(self, source: int, target: int) -> None:
        """Refuse to heal a link."""
        self._refuse()

    def slow_down(self, source: int, target: int, by_s: float) -> None:
        """Refuse to delay a link."""
        self._refuse()

    def fill_disk(self, node: int) -> None:
        """Refuse to fill a disk."""
        self._refuse()

    def free_disk(self, node: int) -> None:
        """Refuse to free a disk."""
        self._refuse()

    def intercept(self, interception: Interception) -> None:
        """Refuse to intercept requests."""
        self._refuse()

    def let_through(self, interception: Interception) -> None:
        """Refuse to remove an interception."""
        self._refuse()

    def _refuse(self) -> NoReturn:
        raise FaultUnavailableError(self.refusal)


def partition_states(metadata: MetadataResponse) -> dict[TopicPartition, PartitionInfo]:
    """Return the state of all partitions in a Metadata response."""
    return {
        TopicPartition(topic.name or "", partition.partition_index): PartitionInfo(
            partition.leader_id, partition.isr_nodes, partition.replica_nodes
        )
        for topic in metadata.topics
        for partition in topic.partitions
    }
