"""Elections on request: preferred and unclean ones, and the periodic return of leadership to preferred replicas."""

from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.effective_config import broker_value
from ottla.kraft.metadata.errors import (
    ElectionNotNeededError,
    EligibleLeadersNotAvailableError,
    MetadataError,
    PreferredLeaderNotAvailableError,
    Refusal,
)
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.leader_election import Election
from ottla.kraft.metadata.partition_change import RequestedReplicas
from ottla.kraft.metadata.records import NO_LEADER
from ottla.kraft.metadata.replies import ElectedLeader, LeadersElected, LeadersRebalanced
from ottla.kraft.metadata.requests import ElectLeaders, MoveLeadersOff, RebalanceLeaders

PREFERRED = RequestedReplicas(election=Election.PREFERRED)
UNCLEAN = RequestedReplicas(election=Election.UNCLEAN)


def elect_leaders(draft: Draft, request: ElectLeaders) -> ControllerResult:
    """Elect leaders in the given partitions, or in all that need it; each partition succeeds or fails by itself."""
    if request.partitions:
        elected = [
            _elect_or_refuse(draft, topic, number, unclean=request.unclean) for topic, number in request.partitions
        ]
    else:
        names = [
            (draft.delta.topic_name(topic_id) or "", number)
            for topic_id, number, partition in draft.partitions()
            if _needed(partition, unclean=request.unclean)
        ]
        elected = [_elect_or_refuse(draft, topic, number, unclean=request.unclean) for topic, number in names]
    return draft.result(LeadersElected(partitions=tuple(elected)))


def _needed(partition: PartitionRegistration, *, unclean: bool) -> bool:
    if unclean:
        return partition.leader == NO_LEADER
    return partition.leader != partition.preferred_leader


def _elect_or_refuse(draft: Draft, topic: str, number: int, *, unclean: bool) -> ElectedLeader:
    try:
        leader = _elect(draft, topic, number, unclean=unclean)
        return ElectedLeader(topic=topic, partition=number, leader=leader)
    except MetadataError as error:
        return ElectedLeader(topic=topic, partition=number, refusal=Refusal.of(error))


def _elect(draft: Draft, topic: str, number: int, *, unclean: bool) -> int:
    topic_id, partition = draft.known_partition(topic, number)
    named = f"partition {number} of topic {topic!r}"
    preferred = partition.preferred_leader
    if not _needed(partition, unclean=unclean):
        raise ElectionNotNeededError(f"{named} is already led by {partition.leader}")
    change = draft.change(topic_id, number, partition, UNCLEAN if unclean else PREFERRED)
    leader = partition.leader if change is None or change.leader is None else change.leader
    if unclean and partition.reassigning:
        # The new leader may be the last step that the reassignment waited for.
        draft.change(topic_id, number, draft.known_partition(topic, number)[1])
    if unclean and leader == NO_LEADER:
        raise EligibleLeadersNotAvailableError(f"{named}: none of its replicas {list(partition.replicas)} is alive")
    if not unclean and leader != preferred:
        raise PreferredLeaderNotAvailableError(
            f"{named}: its preferred leader {preferred} is not in the ISR {list(partition.isr)}"
        )
    return leader


def rebalance_leaders(draft: Draft, request: RebalanceLeaders) -> ControllerResult:
    """Return leadership to preferred replicas that are in sync, a limited number at a time, if this is enabled."""
    moved = 0
    if not broker_value(draft.config_layers(), "auto.leader.rebalance.enable"):
        return draft.result(LeadersRebalanced(moved=moved))
    for topic_id, number, partition in draft.partitions():
        preferred = partition.preferred_leader
        if partition.leader == preferred or preferred not in partition.isr:
            continue
        if preferred not in request.brokers:
            continue
        if moved == request.max_changes:
            return draft.result(LeadersRebalanced(moved=moved, more=True))
        moved += draft.change(topic_id, number, partition, PREFERRED) is not None
    return draft.result(LeadersRebalanced(moved=moved))


def spare_brokers(draft: Draft, request: MoveLeadersOff) -> ControllerResult:
    """Move leaderships from the given brokers to other in-sync replicas. Where there is none, the leader stays."""
    wanted = RequestedReplicas(spared=frozenset(request.brokers))
    moved = 0
    for topic_id, number, partition in draft.partitions():
        if partition.leader in wanted.spared:
            moved += draft.change(topic_id, number, partition, wanted) is not None
    return draft.result(LeadersRebalanced(moved=moved))
