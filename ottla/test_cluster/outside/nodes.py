"""The nodes of an external cluster. They can be observed, but not subjected to faults."""
# ruff: noqa: ARG002  # All faults are refused, whatever their arguments.

from collections.abc import Sequence
from typing import NoReturn

from ottla.client.kafka.client import KafkaClient
from ottla.client.records import TopicPartition
from ottla.test_cluster.interception import Interception
from ottla.test_cluster.nodes import Action, ClusterState, FaultUnavailableError, Nodes, PartitionInfo
from ottla.wire.messages.metadata import MetadataResponse


class OutsideNodes(Nodes):
    """Observes the brokers over the Kafka protocol. Every fault raises FaultUnavailableError."""

    refusal = "an external cluster does not support faults; use `ottla.Embedded`"

    def __init__(self, client: KafkaClient, ids: Sequence[int]) -> None:
        self._client = client
        self._ids = tuple(ids)

    @property
    def ids(self) -> tuple[int, ...]:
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
        metadata = await self._client.refresh_metadata()
        return ClusterState(metadata.controller_id, partition_states(metadata))

    async def perform(self, action: Action, node: int) -> None:
        """Refuse every action."""
        self._refuse()

    async def wait_until_serving(self, nodes: Sequence[int]) -> None:
        """Do nothing: no node was started here."""

    @property
    def links(self) -> NoReturn:
        """Refuse to cut or delay links."""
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
