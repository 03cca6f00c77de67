"""Changes of the ISR that leaders propose (AlterPartition: KIP-497; eligible members: KIP-841, KIP-903).

While a proposal is in flight, the leader computes its high watermark with the *maximal* ISR. A response means:

- Accepted, NEW_LEADER_ELECTED, INVALID_UPDATE_VERSION, FENCED_LEADER_EPOCH, NOT_CONTROLLER, or no response: the
  proposal, or an earlier attempt, may have succeeded. It stays in flight until the metadata log shows the result.
  Unless it was accepted, it is sent again until then: the controller may have refused it because of a change of its
  own that is never committed.
- DEFINITE_REFUSALS: this attempt changed nothing. The leader may return to its committed ISR only if no earlier
  attempt has an unknown outcome; otherwise the earlier one could still arrive and be accepted.
- To cancel a proposal with an unknown outcome, the leader proposes its committed ISR: that raises the partition
  epoch, so that anything still in transit comes too late.
"""

from ottla.errors import ErrorCode
from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.effective_config import topic_value
from ottla.kraft.metadata.errors import (
    FencedLeaderEpochError,
    IneligibleReplicaError,
    InvalidRequestError,
    InvalidUpdateVersionError,
    MetadataError,
    NewLeaderElectedError,
    NotControllerError,
    Refusal,
    UnknownTopicError,
    UnknownTopicIdError,
)
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.partition_change import RequestedReplicas, partition_change
from ottla.kraft.metadata.records import NO_LEADER, PartitionChange
from ottla.kraft.metadata.replies import AlteredPartition, LogsDiscarded, PartitionsAltered
from ottla.kraft.metadata.requests import AlterPartition, DiscardLogs, IsrMember, IsrProposal

DEFINITE_REFUSALS = frozenset([ErrorCode.INELIGIBLE_REPLICA, ErrorCode.INVALID_REQUEST])


def alter_partition(draft: Draft, request: AlterPartition) -> ControllerResult:
    """Accept or refuse each proposal by itself. Raises BrokerNotRegisteredError, StaleBrokerEpochError."""
    draft.caller(request.node_id, request.broker_epoch)
    altered = []
    for proposal in request.proposals:
        try:
            altered.append(_alter(draft, request.node_id, proposal))
        except MetadataError as error:
            altered.append(
                AlteredPartition(topic_id=proposal.topic_id, partition=proposal.partition, refusal=Refusal.of(error))
            )
    return draft.result(PartitionsAltered(partitions=tuple(altered)))


def discard_logs(draft: Draft, request: DiscardLogs) -> ControllerResult:
    """Stop counting on these replicas of a broker, in the partitions that another broker leads.

    The leader epoch ends, or the leader would readmit the replica for the progress of its old log. An electable replica
    must name the current partition epoch, or two followers could leave because each counts on the other.

    Raises BrokerNotRegisteredError, StaleBrokerEpochError.
    """
    draft.caller(request.node_id, request.broker_epoch)
    requested = RequestedReplicas(emptied=frozenset([request.node_id]), ends_epoch=True)
    discarded = []
    for topic_id, number, partition_epoch in request.partitions:
        partition = draft.find_partition(topic_id, number)
        if partition is None or request.node_id not in partition.replicas:
            continue
        has_other_leader = partition.leader in draft.eligible - requested.emptied
        is_electable = request.node_id in partition.isr + partition.elr
        if has_other_leader and (partition_epoch == partition.partition_epoch or not is_electable):
            draft.change(topic_id, number, partition, requested)
            discarded.append((topic_id, number))
    return draft.result(LogsDiscarded(partitions=tuple(discarded)))


def _alter(draft: Draft, leader: int, proposal: IsrProposal) -> AlteredPartition:
    partition = _known_partition(draft, proposal)
    _check_epochs(leader, partition, proposal)
    if proposal.log_lost:
        return _replace_leader(draft, leader, partition, proposal)
    _check_members(draft, leader, partition, proposal)
    isr = tuple(member.node_id for member in proposal.isr)
    if draft.change(proposal.topic_id, proposal.partition, partition, RequestedReplicas(isr=isr)) is None:
        draft.emit(_epoch_bump(partition, proposal))
    updated = _known_partition(draft, proposal)
    refusal = None
    if updated.leader != leader:
        refusal = Refusal.of(
            NewLeaderElectedError(
                f"{_partition_label(proposal)}: the ISR {isr} completed a reassignment, {updated.leader} leads now"
            )
        )
    return _altered(updated, proposal, refusal)


def _replace_leader(
    draft: Draft, leader: int, partition: PartitionRegistration, proposal: IsrProposal
) -> AlteredPartition:
    """Elect another leader that has all acknowledged records. Raises IneligibleReplicaError if there is none."""
    record = partition_change(
        proposal.topic_id,
        proposal.partition,
        partition,
        draft.facts(proposal.topic_id),
        RequestedReplicas(
            lost=frozenset([leader]), spared=frozenset(partition.isr) - {member.node_id for member in proposal.isr}
        ),
    )
    # Eligible replicas that have restarted lead after their logs are compared, which must not wait for an absent one.
    can_compare = len(draft.eligible.intersection(partition.elr)) >= max(1, min(2, len(partition.elr)))
    if topic_value(draft.config_layers(draft.delta.topic_name(proposal.topic_id)), "unclean.leader.election.enable"):
        can_compare = bool(draft.eligible.intersection(partition.replicas) - {leader})
    if record is None or record.leader is None or (record.leader == NO_LEADER and not can_compare):
        raise IneligibleReplicaError(
            f"{_partition_label(proposal)}: no other live replica has all acknowledged records, "
            f"{leader} remains the leader"
        )
    draft.emit(record)
    return _altered(_known_partition(draft, proposal), proposal)


def _altered(
    partition: PartitionRegistration, proposal: IsrProposal, refusal: Refusal | None = None
) -> AlteredPartition:
    return AlteredPartition(
        topic_id=proposal.topic_id,
        partition=proposal.partition,
        leader=partition.leader,
        leader_epoch=partition.leader_epoch,
        partition_epoch=partition.partition_epoch,
        isr=partition.isr,
        refusal=refusal,
    )


def _epoch_bump(partition: PartitionRegistration, proposal: IsrProposal) -> PartitionChange:
    """Keep the ISR but raise the epoch, so that earlier proposals become invalid."""
    return PartitionChange(
        topic_id=proposal.topic_id, partition=proposal.partition, partition_epoch=partition.partition_epoch + 1
    )


def _known_partition(draft: Draft, proposal: IsrProposal) -> PartitionRegistration:
    if draft.delta.topic_name(proposal.topic_id) is None:
        raise UnknownTopicIdError(f"no topic has the id {proposal.topic_id}")
    partition = draft.delta.partition(proposal.topic_id, proposal.partition)
    if partition is None:
        raise UnknownTopicError(f"there is no {_partition_label(proposal)}")
    return partition


def _check_epochs(leader: int, partition: PartitionRegistration, proposal: IsrProposal) -> None:
    """Check that the proposal is based on the present state of the partition."""
    label = _partition_label(proposal)
    epochs = f"leader epoch {proposal.leader_epoch}, partition epoch {proposal.partition_epoch}"
    known = f"leader epoch {partition.leader_epoch}, partition epoch {partition.partition_epoch}"
    if proposal.leader_epoch > partition.leader_epoch or proposal.partition_epoch > partition.partition_epoch:
        raise NotControllerError(
            f"{label}: {epochs} are newer than this controller's {known}: another controller is active"
        )
    if proposal.leader_epoch < partition.leader_epoch:
        raise FencedLeaderEpochError(f"{label}: {epochs} are not current, which is {known}")
    if leader != partition.leader:
        raise InvalidRequestError(f"{label}: broker {leader} does not lead it in {epochs}, {partition.leader} does")
    if proposal.partition_epoch < partition.partition_epoch:
        raise InvalidUpdateVersionError(f"{label}: {epochs} are not current, which is {known}")


def _check_members(draft: Draft, leader: int, partition: PartitionRegistration, proposal: IsrProposal) -> None:
    label = _partition_label(proposal)
    members = [member.node_id for member in proposal.isr]
    not_assigned = [member for member in members if member not in partition.replicas]
    if not_assigned or len(set(members)) != len(members):
        raise InvalidRequestError(f"{label}: the ISR {members} is not a set of its replicas {list(partition.replicas)}")
    if leader not in members:
        raise InvalidRequestError(f"{label}: the ISR {members} lacks its leader {leader}")
    for member in proposal.isr:
        _check_member(draft, partition, member, label)


def _check_member(draft: Draft, partition: PartitionRegistration, member: IsrMember, label: str) -> None:
    """Check that a member is alive, not shutting down, and the incarnation that the leader saw catch up."""
    broker = draft.delta.broker(member.node_id)
    if broker is None:
        raise IneligibleReplicaError(f"{label}: replica {member.node_id} cannot be in the ISR: it is not registered")
    if not broker.eligible:
        state = "fenced" if broker.fenced else "shutting down"
        raise IneligibleReplicaError(f"{label}: replica {member.node_id} cannot be in the ISR: it is {state}")
    is_epoch_omitted = member.broker_epoch == -1 and member.node_id in partition.isr
    if not is_epoch_omitted and member.broker_epoch != broker.broker_epoch:
        raise IneligibleReplicaError(
            f"{label}: replica {member.node_id} cannot be in the ISR: the leader saw its broker epoch "
            f"{member.broker_epoch}, it is registered with {broker.broker_epoch}"
        )


def _partition_label(proposal: IsrProposal) -> str:
    return f"partition {proposal.partition} of topic {proposal.topic_id}"
