"""Elections on request, the periodic return of leadership to preferred replicas, and its move off degraded brokers."""

from collections.abc import Mapping
from uuid import UUID

from msgspec import structs

from ottla.kraft.metadata.degradation import SLOW_BROKER, Reason, needed_replicas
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
from ottla.kraft.metadata.log_comparison import elect_by_logs, readable_logs
from ottla.kraft.metadata.partition_change import NOBODY, RequestedReplicas, partition_change
from ottla.kraft.metadata.records import NO_LEADER
from ottla.kraft.metadata.replies import ElectedLeader, LeadersElected, LeadersRebalanced
from ottla.kraft.metadata.requests import ComparedLogs, ElectLeaders, MoveLeadersOff, RebalanceLeaders

PREFERRED = RequestedReplicas(election=Election.PREFERRED)
_Comparisons = Mapping[tuple[UUID, int], ComparedLogs]


def elect_leaders(draft: Draft, request: ElectLeaders) -> ControllerResult:
    """Elect leaders in the given partitions, or in all that need it; each partition succeeds or fails by itself."""
    names = request.partitions or [
        (draft.delta.topic_name(topic_id) or "", number)
        for topic_id, number, partition in draft.partitions()
        if _needed(partition, unclean=request.unclean)
    ]
    compared = {(logs.topic_id, logs.partition): logs for logs in request.compared}
    elected = [_elect_or_refuse(draft, topic, number, compared, unclean=request.unclean) for topic, number in names]
    return draft.result(LeadersElected(partitions=tuple(elected)))


def _needed(partition: PartitionRegistration, *, unclean: bool) -> bool:
    if unclean:
        return partition.leader == NO_LEADER
    return partition.leader != partition.preferred_leader


def _elect_or_refuse(draft: Draft, topic: str, number: int, compared: _Comparisons, *, unclean: bool) -> ElectedLeader:
    try:
        leader = _elect(draft, topic, number, compared, unclean=unclean)
        return ElectedLeader(topic=topic, partition=number, leader=leader)
    except MetadataError as error:
        return ElectedLeader(topic=topic, partition=number, refusal=Refusal.of(error))


def _elect(draft: Draft, topic: str, number: int, compared: _Comparisons, *, unclean: bool) -> int:
    topic_id, partition = draft.known_partition(topic, number)
    label = f"partition {number} of topic {topic!r}"
    preferred = partition.preferred_leader
    if not _needed(partition, unclean=unclean):
        raise ElectionNotNeededError(f"{label} is already led by {partition.leader}")
    if unclean:
        return _elect_uncleanly(draft, label, partition, compared.get((topic_id, number)))
    change = draft.change(topic_id, number, partition, PREFERRED)
    if change is None or change.leader != preferred:
        state = "degraded" if preferred in partition.isr else f"not in the ISR {list(partition.isr)}"
        raise PreferredLeaderNotAvailableError(f"{label}: its preferred leader {preferred} is {state}")
    return preferred


def _elect_uncleanly(draft: Draft, label: str, partition: PartitionRegistration, compared: ComparedLogs | None) -> int:
    """Elect the best log of all running replicas. Raises EligibleLeadersNotAvailableError."""
    live = draft.eligible.intersection(partition.replicas)
    if not live:
        reason = f"none of its replicas {list(partition.replicas)} is alive"
    elif compared is not None and compared.silent:
        nodes = " and ".join(f"node {node_id}" for node_id in compared.silent)
        reason = (
            f"{nodes} may have the most complete log, and runs but has not reported it: try again, or stop {nodes} to "
            "let the election proceed"
        )
    elif compared is None or compared.logs.keys() != live:
        reason = "its replicas have changed while their logs were compared: try again"
    elif not readable_logs(compared.logs):
        reason = f"none of its live replicas {sorted(live)} can open its log; `ottla cluster check` says why"
    elif (leader := elect_by_logs(draft, compared)) is None:
        reason = "it has changed while its logs were compared: try again"
    else:
        return leader
    raise EligibleLeadersNotAvailableError(f"{label}: {reason}")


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


def replace_degraded_leaders(draft: Draft, request: MoveLeadersOff) -> ControllerResult:
    """Replace the leaders that are degraded or reach too few replicas.

    A degraded leader stays unless a successor is healthy. One that reaches too few replicas commits nothing, so even a
    slow successor is better: the healthy replicas can catch up with it.
    """
    health = draft.health.present()
    affected, degraded = health.affected(), health.brokers()
    unable = health.brokers(frozenset(Reason) - SLOW_BROKER)
    unreachable = {node_id: health.unreachable_from(node_id) for node_id in affected}
    moved = 0
    for topic_id, number, partition in draft.partitions():
        if partition.leader not in affected:
            continue
        if moved == request.max_changes:
            return draft.result(LeadersRebalanced(moved=moved, more=True))
        facts = draft.facts(topic_id)
        live = [replica for replica in partition.replicas if replica in facts.eligible]
        needed = needed_replicas(facts.min_isr, len(live))
        connected = [replica for replica in live if len(set(live) - unreachable.get(replica, NOBODY)) >= needed]
        if partition.leader in connected and partition.leader not in degraded:
            continue
        # An eligible leader replica that the leader reaches is about to join the ISR.
        complete = partition.isr if partition.leader in connected else (*partition.isr, *partition.elr)
        excluded = degraded if partition.leader in connected else unable
        successors = [replica for replica in connected if replica in complete and replica not in excluded]
        successors.sort(key=lambda each: (each in degraded, each not in partition.isr, each in facts.degraded))
        moved += any(_hand_over(draft, topic_id, number, partition, successor) for successor in successors)
    return draft.result(LeadersRebalanced(moved=moved))


def _hand_over(draft: Draft, topic_id: UUID, number: int, partition: PartitionRegistration, successor: int) -> bool:
    """Elect a replica if it is known to have all committed records. The old leader stays in the ISR or the ELR."""
    facts = draft.facts(topic_id)
    if successor not in partition.isr:
        facts = structs.replace(facts, eligible=(successor,))
    requested = RequestedReplicas(spared=frozenset(partition.replicas) - {successor})
    record = partition_change(topic_id, number, partition, facts, requested)
    if record is None or record.leader != successor:
        return False
    draft.emit(record)
    return True
