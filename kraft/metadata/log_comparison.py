"""Elects the replica with the most complete log, when none is known to have all committed records. Pure.

A replica that has restarted may have lost the end of its log without knowing. If one node is faulty, the better of two
eligible replicas has everything. So the controller waits for two of them, for at most `eligible.leader.wait.ms`.

With `flush.policy=os`, a replica that has crashed leaves the ELR. If all have crashed, the controller waits until all
are back (KIP-966, unclean recovery). With `flush.policy=sync`, only a known loss empties the ELR. The operator then
decides, unless the partition has only one replica.
"""

from collections.abc import Collection, Mapping
from enum import Enum
from typing import NamedTuple
from uuid import UUID

from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.effective_config import config_layers, topic_value
from ottla.kraft.metadata.image import MetadataImage, PartitionRegistration
from ottla.kraft.metadata.leader_election import Election
from ottla.kraft.metadata.partition_change import RequestedReplicas
from ottla.kraft.metadata.records import NO_LEADER
from ottla.kraft.metadata.replies import ElectedLeader, LeadersElected
from ottla.kraft.metadata.requests import ComparedLogs, RecoverPartitions


class Comparison(Enum):
    """Whose logs are compared to find a partition's leader."""

    ELIGIBLE = "two eligible replicas"
    ALL = "all replicas"
    NONE = "none: an operator decides"


class LeaderlessPartition(NamedTuple):
    """A partition without a leader."""

    topic: str
    topic_id: UUID
    number: int
    registration: PartitionRegistration
    comparison: Comparison
    candidates: tuple[int, ...]
    """The replicas whose logs are compared."""
    live: tuple[int, ...]
    """The candidates that serve."""

    @property
    def name(self) -> str:
        """Return `topic-partition` for messages."""
        return f"{self.topic}-{self.number}"

    def has_enough(self, replicas: Collection[int]) -> bool:
        """Return whether the logs of these candidates are all that the comparison needs."""
        return len(replicas) >= (2 if self.comparison is Comparison.ELIGIBLE else max(len(self.candidates), 1))


def leaderless_partitions(image: MetadataImage, static: Mapping[str, str]) -> list[LeaderlessPartition]:
    """Return the partitions without a leader. `static` is this node's static configuration."""
    leaderless = []
    for topic, number, partition in image.partitions():
        if partition.leader != NO_LEADER:
            continue
        if partition.elr:
            comparison, replicas = Comparison.ELIGIBLE, partition.elr
        elif _is_only_replica_damaged(partition) or (
            topic_value(config_layers(image, topic=topic.name, static=static), "flush.policy") == "os"
        ):
            comparison, replicas = Comparison.ALL, partition.replicas
        else:
            comparison, replicas = Comparison.NONE, ()
        candidates = tuple(replica for replica in replicas if replica in image.brokers)
        live = tuple(replica for replica in candidates if image.brokers[replica].eligible)
        leaderless.append(
            LeaderlessPartition(topic.name, topic.topic_id, number, partition, comparison, candidates, live)
        )
    return leaderless


def _is_only_replica_damaged(partition: PartitionRegistration) -> bool:
    """A replica with another data directory is not in `last_known_elr`: its real disk may only be unmounted."""
    return len(partition.replicas) == 1 and partition.last_known_elr == partition.replicas


def recover_partitions(draft: Draft, request: RecoverPartitions) -> ControllerResult:
    """Elect the replica with the highest last leader epoch, and among those the longest.

    Skips a partition that has changed since its logs were compared, or one of whose brokers was restarted or fenced.
    """
    current = {
        node_id
        for node_id, broker_epoch in request.broker_epochs.items()
        if (broker := draft.delta.broker(node_id)) and broker.eligible and broker.broker_epoch == broker_epoch
    }
    elected = []
    for compared in request.partitions:
        topic_id, number = compared.topic_id, compared.partition
        topic, partition = draft.delta.topic_name(topic_id), draft.find_partition(topic_id, number)
        if topic is None or partition is None or partition.partition_epoch != compared.partition_epoch:
            continue
        if compared.logs and compared.logs.keys() <= current:
            leader = most_complete(partition, compared)
            election = Election.UNCLEAN if compared.is_unclean else Election.ONLINE
            draft.change(topic_id, number, partition, RequestedReplicas(election=election, most_complete=leader))
            if partition.reassigning:
                # The new leader may be the last step that the reassignment waited for.
                draft.change(topic_id, number, draft.known_partition(topic, number)[1])
            elected.append(ElectedLeader(topic=topic, partition=number, leader=leader))
    return draft.result(LeadersElected(partitions=tuple(elected)))


def most_complete(partition: PartitionRegistration, compared: ComparedLogs) -> int:
    """Return the replica with the best log; of equal ones, an undamaged one, and then the preferred."""
    replicas = [replica for replica in partition.replicas if replica in compared.logs]
    # No checksum covers a batch's epoch, so one that has never begun is damage.
    replicas = [replica for replica in replicas if compared.logs[replica].epoch <= partition.leader_epoch] or replicas
    return max(replicas, key=lambda replica: (compared.logs[replica], replica not in compared.damaged))
