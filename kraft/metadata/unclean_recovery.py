"""Unclean recovery (KIP-966): elects the most complete replica when none is known to have all records. Pure.

With `flush.policy=os`, a replica that has crashed may have lost records from its page cache, so it leaves the ELR. If
all replicas have crashed, the controller waits until all are back, and compares their logs. With `flush.policy=sync`
only a lost disk empties the ELR, and the operator decides.
"""

from collections.abc import Mapping
from typing import NamedTuple
from uuid import UUID

from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.effective_config import config_layers, topic_value
from ottla.kraft.metadata.image import MetadataImage, PartitionRegistration
from ottla.kraft.metadata.leader_election import Election
from ottla.kraft.metadata.partition_change import RequestedReplicas
from ottla.kraft.metadata.records import NO_LEADER
from ottla.kraft.metadata.replies import ElectedLeader, LeadersElected
from ottla.kraft.metadata.requests import LogEnd, RecoverPartitions


class LeaderlessPartition(NamedTuple):
    """A partition without a leader.

    recovers: it gets a leader by unclean recovery. replicas: those on registered brokers. down: those of them that do
    not serve.
    """

    topic: str
    topic_id: UUID
    number: int
    registration: PartitionRegistration
    recovers: bool
    replicas: tuple[int, ...]
    down: tuple[int, ...]


def leaderless_partitions(image: MetadataImage, static: Mapping[str, str]) -> list[LeaderlessPartition]:
    """Return the partitions without a leader. static: this node's static configuration."""
    leaderless = []
    for topic, number, partition in image.partitions():
        if partition.leader == NO_LEADER:
            replicas = tuple(replica for replica in partition.replicas if replica in image.brokers)
            down = tuple(replica for replica in replicas if not image.brokers[replica].eligible)
            recovers = (
                not partition.elr
                and topic_value(config_layers(image, topic=topic.name, static=static), "flush.policy") == "os"
            )
            leaderless.append(
                LeaderlessPartition(topic.name, topic.topic_id, number, partition, recovers, replicas, down)
            )
    return leaderless


def recover_partitions(draft: Draft, request: RecoverPartitions) -> ControllerResult:
    """Elect the replica with the highest last leader epoch, and among those the longest. This is an unclean election.

    Skips a partition that has changed since its logs were compared, or one of whose brokers was restarted or fenced.
    """
    current = {
        node_id
        for node_id, broker_epoch in request.broker_epochs.items()
        if (broker := draft.delta.broker(node_id)) and broker.eligible and broker.broker_epoch == broker_epoch
    }
    elected = []
    for compared in request.partitions:
        topic_id, number, logs = compared.topic_id, compared.partition, compared.logs
        topic = draft.delta.topic_name(topic_id)
        partition = None if topic is None else draft.delta.partition(topic_id, number)
        if topic is None or partition is None or partition.partition_epoch != compared.partition_epoch:
            continue
        if logs and logs.keys() <= current:
            leader = _most_complete(partition, logs)
            wanted = RequestedReplicas(election=Election.UNCLEAN, most_complete=leader)
            draft.change(topic_id, number, partition, wanted)
            if partition.reassigning:
                # The new leader may be the last step that the reassignment waited for.
                draft.change(topic_id, number, draft.known_partition(topic, number)[1])
            elected.append(ElectedLeader(topic=topic, partition=number, leader=leader))
    return draft.result(LeadersElected(partitions=tuple(elected)))


def _most_complete(partition: PartitionRegistration, logs: Mapping[int, LogEnd]) -> int:
    """Return the replica with the best log; of equal ones, the preferred."""
    return max((replica for replica in partition.replicas if replica in logs), key=logs.__getitem__)
