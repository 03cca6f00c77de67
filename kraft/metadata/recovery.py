"""The records that a survivor writes when the majority of the voters is permanently lost. Pure.

The lost controllers may have allocated more than the survivor's log shows, so leader epochs and producer ids continue
far above the last known ones. All other brokers count as dead, even if they come back later.
"""

import random

from ottla.kraft.metadata import brokers
from ottla.kraft.metadata.draft import Draft
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.partition_change import RequestedReplicas
from ottla.kraft.metadata.producer_ids import id_after_jump
from ottla.kraft.metadata.records import PartitionChange, ProducerIds, Record
from ottla.kraft.metadata.remote_changes import begin_searches
from ottla.kraft.metadata.requests import FenceBroker

LEADER_EPOCHS = 10_000


def recovery_records(image: MetadataImage, survivor: int, rng: random.Random, *, next_offset: int) -> list[Record]:
    """Return records that fence the other brokers, so that the survivor leads the partitions that it was in sync with,
    and that increase epochs and ids.

    A partition that it was not in sync with waits for another replica, or for an unclean election. The
    survivor's ISRs may be outdated, so every leader may lack acknowledged records, as after an unclean election.
    """
    draft = Draft(image, rng, {}, next_offset)
    draft.emit(ProducerIds(next_id=id_after_jump(image.next_producer_id, rng)))
    # The other nodes of its host are likely to return. They are fenced last, so that they stay eligible leaders.
    same_host = image.hosts().nodes_on_host_of(survivor)
    for node_id, broker in sorted(image.brokers.items(), key=lambda item: item[0] in same_host):
        if node_id != survivor:
            brokers.fence(draft, FenceBroker(node_id=node_id, broker_epoch=broker.broker_epoch))
            while brokers.update_partitions(draft, node_id).more:
                pass
    # No election waits to compare the survivor's logs with those of the lost brokers.
    draft.change_all(
        lambda partition: not same_host.isdisjoint({*partition.isr, *partition.elr}),
        RequestedReplicas(lost=frozenset(image.brokers) - same_host),
    )
    for topic_id, number, partition in list(draft.partitions()):
        draft.emit(
            PartitionChange(
                topic_id=topic_id,
                partition=number,
                partition_epoch=partition.partition_epoch + 1,
                leader_epoch=partition.leader_epoch + LEADER_EPOCHS,
                unclean_epoch=partition.leader_epoch + LEADER_EPOCHS,
            )
        )
    begin_searches(draft)
    return draft.records
