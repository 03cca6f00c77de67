"""Partition reassignments (KIP-455).

During a reassignment, the assignment is the target followed by the replicas to remove. It completes automatically, in
partition_change, with the ISR change that adds the last new replica.
"""

from uuid import UUID

from ottla.kraft.metadata.assignments import check_replicas
from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.errors import (
    InvalidReplicaAssignmentError,
    MetadataError,
    NoReassignmentInProgressError,
    Refusal,
)
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.partition_change import RequestedReplicas
from ottla.kraft.metadata.replies import AlteredReassignment, ReassignmentsAltered
from ottla.kraft.metadata.requests import AlterPartitionReassignments, Reassignment


def alter_reassignments(draft: Draft, request: AlterPartitionReassignments) -> ControllerResult:
    """Begin, replace or cancel reassignments; each succeeds or fails by itself."""
    altered = []
    for reassignment in request.reassignments:
        refusal = None
        try:
            topic_id, partition = draft.known_partition(reassignment.topic, reassignment.partition)
            if reassignment.replicas:
                _start_reassignment(draft, topic_id, partition, reassignment)
            else:
                _cancel(draft, topic_id, partition, reassignment)
        except MetadataError as error:
            refusal = Refusal.of(error)
        altered.append(AlteredReassignment(topic=reassignment.topic, partition=reassignment.partition, refusal=refusal))
    return draft.result(ReassignmentsAltered(partitions=tuple(altered)))


def _start_reassignment(
    draft: Draft, topic_id: UUID, partition: PartitionRegistration, reassignment: Reassignment
) -> None:
    """Begin a reassignment, or replace the present one. Replicas that the present one was adding are removed at once,
    unless they are still wanted or are in the ISR or ELR.
    """
    target = reassignment.replicas
    original = [replica for replica in partition.replicas if replica not in partition.adding]
    check_replicas(draft, reassignment.topic, target, original)
    holders = partition.isr + partition.elr
    leaving = tuple(
        replica
        for replica in partition.replicas
        if replica not in target and (replica in original or replica in holders)
    )
    draft.change(
        topic_id,
        reassignment.partition,
        partition,
        RequestedReplicas(
            replicas=target + leaving,
            adding=tuple(replica for replica in target if replica not in original),
            removing=leaving,
        ),
    )


def _cancel(draft: Draft, topic_id: UUID, partition: PartitionRegistration, reassignment: Reassignment) -> None:
    label = f"partition {reassignment.partition} of topic {reassignment.topic!r}"
    if not partition.reassigning:
        raise NoReassignmentInProgressError(f"{label} has no reassignment to cancel")
    replicas = tuple(replica for replica in partition.replicas if replica not in partition.adding)
    holders = partition.isr or partition.elr
    if not any(replica in holders for replica in replicas):
        raise InvalidReplicaAssignmentError(
            f"{label}: cancelling would leave the replicas {list(replicas)}, none of which has all acknowledged "
            "records; wait until one is in sync or let the reassignment complete"
        )
    draft.change(
        topic_id, reassignment.partition, partition, RequestedReplicas(replicas=replicas, adding=(), removing=())
    )
