"""Joins the metadata and the reports of all nodes. Pure."""

from collections.abc import Mapping
from typing import NamedTuple

from ottla.cluster.console.history.messages import NodeState, ReplicaState, TopicState
from ottla.cluster.metrics.positions import CommittedPosition
from ottla.cluster.metrics.reports import GroupState
from ottla.cluster.replication.next_record import NextRecord
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC


class SurveyedCluster(NamedTuple):
    """The cluster at one moment."""

    at_ms: int
    image: MetadataImage
    nodes: Mapping[int, NodeState]
    """The reports of the nodes that have answered."""
    groups: Mapping[str, tuple[int, GroupState]] = {}
    """Each group with the id of its coordinator."""
    next_records: Mapping[CommittedPosition, NextRecord] = {}
    """The records that groups read next."""

    @property
    def missing_nodes(self) -> list[int]:
        """The registered nodes that have not answered."""
        return sorted(self.image.brokers.keys() - self.nodes.keys())

    @property
    def has_controller(self) -> bool:
        """Whether any node holds a lease. Otherwise the metadata does not show which nodes are down."""
        return any(node.status.lease_left_ms for node in self.nodes.values())

    @property
    def has_all_groups(self) -> bool:
        """Whether all coordinators have reported all their groups."""
        topic = self.image.topic(OFFSETS_TOPIC)
        loaded = sum(node.group_partitions for node in self.nodes.values())
        is_incomplete = any(node.groups_left_out for node in self.nodes.values())
        return self.has_controller and not is_incomplete and (topic is None or loaded >= len(topic.partitions))

    @property
    def step_s(self) -> int:
        """The shortest step for which all nodes have an hour of topics and groups."""
        return max((node.step_s for node in self.nodes.values()), default=1)

    def topic_on(self, node_id: int, topic: str) -> TopicState | None:
        """Return a node's report of a topic."""
        node = self.nodes.get(node_id)
        return None if node is None else node.topics.get(topic)

    def replica_on(self, node_id: int, topic: str, partition: int) -> ReplicaState | None:
        """Return a node's report of its replica."""
        report = self.topic_on(node_id, topic)
        return None if report is None else report.replicas.get(partition)

    def leader_replica(self, topic: str, partition: int) -> ReplicaState | None:
        """Return the report of a partition's leader."""
        registration = self.image.partition(topic, partition)
        return None if registration is None else self.replica_on(registration.leader, topic, partition)
