"""The life cycle of brokers: registration, heartbeats, fencing, shutdown (KIP-631, KIP-841, KIP-903)."""

from collections.abc import Callable, Collection, Container
from uuid import UUID

import msgspec

from ottla.common.commands import command_line
from ottla.common.wording import counted
from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.effective_config import topic_value
from ottla.kraft.metadata.errors import (
    BrokerNotRegisteredError,
    DuplicateBrokerRegistrationError,
    InconsistentClusterIdError,
    InvalidRequestError,
    StaleBrokerEpochError,
    UnsupportedMetadataLevelError,
)
from ottla.kraft.metadata.image import BrokerRegistration, PartitionRegistration
from ottla.kraft.metadata.partition_change import RequestedReplicas
from ottla.kraft.metadata.records import NIL_ID, BrokerChange, RegisterBroker, UnregisterBroker
from ottla.kraft.metadata.replies import BrokerRegistered, Done, HeartbeatReply, LeadersRebalanced, StopChecked
from ottla.kraft.metadata.requests import (
    BrokerHeartbeat,
    CheckSafeToStop,
    FenceBroker,
    RegisterBrokerRequest,
    SettleBroker,
    UnregisterBrokerRequest,
)
from ottla.kraft.metadata.safe_stop import StopFacts, stop_obstacle

# The maximum number of topics that a refusal names.
TOPICS_SHOWN_MAX = 3
# The maximum number of partitions that one log entry changes when a broker is fenced or unfenced.
MAX_PARTITIONS_PER_STEP = 500
_Partitions = list[tuple[UUID, int, PartitionRegistration]]


def register(draft: Draft, request: RegisterBrokerRequest) -> ControllerResult:
    """Register a broker process. The same incarnation gets the same reply when it registers again.

    Raises InconsistentClusterIdError, UnsupportedMetadataLevelError, DuplicateBrokerRegistrationError,
    InvalidRequestError.
    """
    _check_compatible(draft, request)
    old = draft.delta.broker(request.node_id)
    if old is not None and old.incarnation == request.incarnation:
        _refresh(draft, old, request)
        return draft.result(_registered(draft, old.broker_epoch))
    if old is not None and not old.fenced:
        raise DuplicateBrokerRegistrationError(
            f"node id {request.node_id} is in use by a live broker (epoch {old.broker_epoch}, "
            f"{_listener_urls(old)}): give this node another node.id, or wait until the other broker is fenced"
        )
    draft.emit(_record(request, draft.next_offset))
    if old is not None:
        _remove_from_elrs(draft, old, request)
    _forget_lost_logs(draft, request)
    return draft.result(_registered(draft, draft.next_offset))


def _check_compatible(draft: Draft, request: RegisterBrokerRequest) -> None:
    image = draft.image
    if request.node_id < 0:
        raise InvalidRequestError(f"node id {request.node_id} is negative")
    if request.cluster_id and request.cluster_id != image.cluster_id:
        raise InconsistentClusterIdError(
            f"the data directory of broker {request.node_id} belongs to cluster {request.cluster_id}, but this is "
            f"cluster {image.cluster_id}: start it with the right quorum voters or with an empty data directory"
        )
    level = image.metadata_level
    if not request.min_metadata_level <= level <= request.max_metadata_level:
        raise UnsupportedMetadataLevelError(
            f"broker {request.node_id} supports the metadata levels {request.min_metadata_level} to "
            f"{request.max_metadata_level}, the cluster is at {level}: run a release that supports it"
        )


def _listener_urls(broker: BrokerRegistration) -> str:
    return ", ".join(f"{name}://{host}:{port}" for name, (host, port) in broker.listeners.items())


def _registered(draft: Draft, broker_epoch: int) -> BrokerRegistered:
    return BrokerRegistered(broker_epoch=broker_epoch, cluster_id=draft.image.cluster_id)


def _record(request: RegisterBrokerRequest, broker_epoch: int) -> RegisterBroker:
    return RegisterBroker(
        node_id=request.node_id,
        broker_epoch=broker_epoch,
        incarnation=request.incarnation,
        listeners=dict(request.listeners),
        rack=request.rack,
        directory_id=request.directory_id,
        min_metadata_level=request.min_metadata_level,
        max_metadata_level=request.max_metadata_level,
        directory_starts=request.directory_starts,
        version=request.version,
        host=request.host,
    )


def _refresh(draft: Draft, old: BrokerRegistration, request: RegisterBrokerRequest) -> None:
    """Update the registration of the same incarnation, for example its listeners; epoch, fencing and ISRs stay
    unchanged.
    """
    record = msgspec.structs.replace(
        _record(request, old.broker_epoch), fenced=old.fenced, shutdown_offset=old.shutdown_offset
    )
    known = BrokerRegistration.__struct_fields__
    if any(getattr(old, field) != getattr(record, field) for field in known):
        draft.emit(record)


def _remove_from_elrs(draft: Draft, old: BrokerRegistration, request: RegisterBrokerRequest) -> None:
    """Remove a broker from the ELRs for which it may have lost data.

    With another data directory, it is removed from all of them, and elections prefer any replica that has data.
    With an older copy of its directory, it is removed from all of them, too.
    After a crash with the same folder, it is removed from those whose records were acknowledged from the page cache;
    fsynced records are still there (KIP-966, "unclean shutdown").
    """
    node_id = request.node_id
    this_broker = frozenset([node_id])
    other_disk = NIL_ID not in (old.directory_id, request.directory_id) and (old.directory_id != request.directory_id)
    if other_disk:
        draft.change_all(
            lambda partition: partition.waits and node_id in partition.replicas, RequestedReplicas(emptied=this_broker)
        )
    elif is_older_copy(old, request):
        draft.change_all(lambda partition: node_id in partition.elr, RequestedReplicas(lost=this_broker))
    elif not request.clean_shutdown:
        for topic_id, number, partition in draft.partitions():
            if node_id in partition.elr and not _fsyncs(draft, topic_id):
                draft.change(topic_id, number, partition, RequestedReplicas(lost=this_broker))


def _forget_lost_logs(draft: Draft, request: RegisterBrokerRequest) -> None:
    """Remove a broker from the ELRs of the partitions whose committed records it knows to have lost.

    A log that cannot be opened stays eligible: its records may be readable at the next start.
    """
    this_broker, unreadable = frozenset([request.node_id]), set(request.unreadable_logs)
    for lost in request.lost_logs:
        partition = draft.find_partition(lost.topic_id, lost.partition)
        if partition is None or request.node_id not in partition.elr:
            continue
        if f"{draft.delta.topic_name(lost.topic_id)}-{lost.partition}" not in unreadable:
            is_emptied = lost.is_empty and len(partition.replicas) > 1
            requested = RequestedReplicas(emptied=this_broker) if is_emptied else RequestedReplicas(lost=this_broker)
            draft.change(lost.topic_id, lost.partition, partition, requested)


def is_older_copy(old: BrokerRegistration, request: RegisterBrokerRequest) -> bool:
    """Return whether a new incarnation runs on a copy of the directory that was made before the last one started."""
    return old.directory_id == request.directory_id and 0 < request.directory_starts <= old.directory_starts


def _fsyncs(draft: Draft, topic_id: UUID) -> bool:
    config_layers = draft.config_layers(draft.delta.topic_name(topic_id))
    return bool(topic_value(config_layers, "flush.policy") == "sync")


def heartbeat(
    draft: Draft, request: BrokerHeartbeat, brokers_applied: int, voters: Collection[int], stop: StopFacts
) -> ControllerResult:
    """Process a heartbeat, which may fence or unfence the broker, or advance its shutdown.

    The broker is unfenced once it has applied its own registration. It may stop once `brokers_applied`, the metadata
    offset that all live brokers have applied, covers the moves of its leaderships.

    Raises BrokerNotRegisteredError, StaleBrokerEpochError.
    """
    broker = draft.caller(request.node_id, request.broker_epoch)
    if broker.max_metadata_level < draft.image.metadata_level:
        # It was paused or cut off while the level was raised. Its next registration is refused for good.
        raise StaleBrokerEpochError(f"broker {broker.node_id} has registered before the metadata level was raised")
    caught_up = request.metadata_offset >= broker.broker_epoch
    may_stop, obstacle = False, ""
    if request.wants_shutdown:
        may_stop = _shut_down(draft, broker, brokers_applied)
    elif broker.fenced:
        if caught_up and not request.wants_fence and not broker.in_controlled_shutdown:
            draft.emit(_change(broker, fenced=False))
            update_partitions(draft, broker.node_id)
    elif request.wants_fence:
        draft.emit(_change(broker, fenced=True))
        update_partitions(draft, broker.node_id)
    if request.asks_to_stop:
        obstacle = _permit_stop(draft, draft.known_broker(request.node_id), voters, stop)
    updated = draft.known_broker(request.node_id)
    return draft.result(
        HeartbeatReply(
            fenced=updated.fenced,
            caught_up=caught_up,
            in_controlled_shutdown=updated.in_controlled_shutdown,
            may_stop=may_stop,
            stop_obstacle=obstacle,
        )
    )


def _permit_stop(draft: Draft, broker: BrokerRegistration, voters: Collection[int], stop: StopFacts) -> str:
    """Let a broker stop, or return what it must wait for. A cluster that stops as a whole waits for nothing.

    The permission is the beginning of the controlled shutdown. That is in the log, so the next controller knows it.
    """
    if broker.in_controlled_shutdown or all(node_id == broker.node_id for node_id in stop.staying):
        return ""
    obstacle = stop_obstacle(draft, broker.node_id, voters, stop.heard)
    if not obstacle and not broker.fenced:
        _begin_shutdown(draft, broker)
    return obstacle


def check_safe_to_stop(draft: Draft, request: CheckSafeToStop, voters: Collection[int]) -> ControllerResult:
    """Return what a node would wait for if it were the only one that is asked to stop. Raises
    BrokerNotRegisteredError.
    """
    _registered_broker(draft, request.node_id)
    return draft.result(StopChecked(obstacle=stop_obstacle(draft, request.node_id, voters)))


def _registered_broker(draft: Draft, node_id: int) -> BrokerRegistration:
    broker = draft.delta.broker(node_id)
    if broker is None:
        raise BrokerNotRegisteredError(
            f"there is no broker {node_id} in the cluster; `ottla cluster describe` lists the brokers"
        )
    return broker


def _begin_shutdown(draft: Draft, broker: BrokerRegistration) -> None:
    draft.emit(_change(broker, shutdown_offset=draft.next_offset))
    update_partitions(draft, broker.node_id)


def _shut_down(draft: Draft, broker: BrokerRegistration, brokers_applied: int) -> bool:
    """Do one step of a controlled shutdown: leaderships move and ISRs shrink, and later the broker is fenced. Returns
    whether it may stop.
    """
    if broker.fenced:
        return True
    if not broker.in_controlled_shutdown:
        _begin_shutdown(draft, broker)
        return False
    if brokers_applied < broker.shutdown_offset or _in_an_isr(draft, broker.node_id):
        return False
    draft.emit(_change(broker, fenced=True))
    return True


def _in_an_isr(draft: Draft, node_id: int) -> bool:
    return any(node_id in partition.isr for _, _, partition in draft.partitions())


def update_partitions(
    draft: Draft, node_id: int, in_use: Container[tuple[UUID, int]] = (), others: Collection[int] = ()
) -> LeadersRebalanced:
    """Apply a broker's new state to its partitions, a limited number at a time, because the nodes answer no requests
    while they apply the changes. The rules are those of partition_change: a broker that is no longer eligible loses
    ISR memberships and leaderships; one that is eligible gets the partitions that wait for it.

    Partitions that need another leader come first, since clients cannot use them until then. If they exceed one log
    entry, those in use get an entry of their own before the others, so that it is applied at once.
    `others` were fenced together with this broker.
    """
    if node_id in draft.eligible:
        waiting = _partitions_where(draft, lambda partition: not partition.isr and node_id in partition.replicas)
        return _change_some(draft, waiting)
    down = {node_id, *others}
    led = _partitions_where(draft, lambda partition: partition.leader in down)
    if len(led) <= MAX_PARTITIONS_PER_STEP:
        followed = _partitions_where(draft, lambda state: not down.isdisjoint(state.isr) and state.leader not in down)
        return _change_some(draft, led + followed)
    urgent = [(topic_id, number, state) for topic_id, number, state in led if (topic_id, number) in in_use]
    return _change_some(draft, urgent or led, more=bool(urgent))


def _change_some(draft: Draft, partitions: _Partitions, *, more: bool = False) -> LeadersRebalanced:
    moved = 0
    for topic_id, number, partition in partitions:
        if moved == MAX_PARTITIONS_PER_STEP:
            return LeadersRebalanced(moved=moved, more=True)
        moved += draft.change(topic_id, number, partition) is not None
    return LeadersRebalanced(moved=moved, more=more)


def _partitions_where(draft: Draft, matches: Callable[[PartitionRegistration], bool]) -> _Partitions:
    return [(topic_id, number, partition) for topic_id, number, partition in draft.partitions() if matches(partition)]


def _change(
    broker: BrokerRegistration, *, fenced: bool | None = None, shutdown_offset: int | None = None
) -> BrokerChange:
    return BrokerChange(
        node_id=broker.node_id, broker_epoch=broker.broker_epoch, fenced=fenced, shutdown_offset=shutdown_offset
    )


def fence(draft: Draft, request: FenceBroker) -> ControllerResult:
    """Fence dead or silent brokers, except incarnations that are already fenced, replaced or unregistered.

    They leave each ISR in one change, so all of them stay eligible if the rest of it is below the min ISR.
    """
    for node_id, broker_epoch in {request.node_id: request.broker_epoch, **request.others}.items():
        broker = draft.delta.broker(node_id)
        if broker is not None and broker.broker_epoch == broker_epoch and not broker.fenced:
            draft.emit(_change(broker, fenced=True))
    if not draft.records:
        return draft.result(LeadersRebalanced(moved=0))
    return draft.result(update_partitions(draft, request.node_id, request.in_use, request.others))


def settle(draft: Draft, request: SettleBroker) -> ControllerResult:
    """Continue the partition changes after a broker was fenced or unfenced. A broker in shutdown waits until all
    brokers have applied them.
    """
    reply = update_partitions(draft, request.node_id)
    broker = draft.delta.broker(request.node_id)
    if reply.moved and broker is not None and broker.in_controlled_shutdown:
        draft.emit(_change(broker, shutdown_offset=draft.next_offset))
    return draft.result(reply)


def unregister(draft: Draft, request: UnregisterBrokerRequest, voters: Collection[int]) -> ControllerResult:
    """Remove a dead broker from the cluster, and from every ISR and ELR. Assignments contain it until they are changed.

    Raises BrokerNotRegisteredError, and InvalidRequestError while the broker is alive, is one of the quorum's `voters`,
    or is the last one with all acknowledged records of a partition.
    """
    node_id = request.node_id
    broker = _registered_broker(draft, node_id)
    if not broker.fenced:
        raise InvalidRequestError(
            f"broker {node_id} is alive: stop it first; a dead broker counts as alive until its session has expired"
        )
    if node_id in voters:
        raise InvalidRequestError(
            f"node {node_id} is a voter of the metadata quorum: remove it there first with `ottla quorum remove "
            f"{node_id}`"
        )
    _require_others_in_sync(draft, node_id)
    draft.emit(UnregisterBroker(node_id=node_id, broker_epoch=broker.broker_epoch))
    draft.change_all(
        lambda partition: node_id in partition.isr or node_id in partition.elr,
        RequestedReplicas(lost=frozenset([node_id])),
    )
    return draft.result(Done())


def _has_live_replica(draft: Draft, partition: PartitionRegistration) -> bool:
    brokers = [draft.delta.broker(replica) for replica in partition.replicas]
    return any(broker is not None and broker.eligible for broker in brokers)


def _require_others_in_sync(draft: Draft, node_id: int) -> None:
    last = [
        (draft.delta.topic_name(topic_id) or "", not _has_live_replica(draft, partition))
        for topic_id, _, partition in draft.partitions()
        if {*partition.isr, *partition.elr} == {node_id}
    ]
    if not last:
        return
    topics = sorted({name for name, _ in last})[:TOPICS_SHOWN_MAX]
    # A partition without a live replica on another broker has no candidate for an election.
    moves = "".join(
        f"`{command_line('ottla topics reassign {} --move-off {}', name, node_id)}`, "
        for name in sorted({name for name, alone in last if alone})[:TOPICS_SHOWN_MAX]
    )
    raise InvalidRequestError(
        f"broker {node_id} is the last one with all acknowledged records of {counted(len(last), 'partition')} "
        f"({' '.join(topics)}): start it; or, if its disk is lost, accept the loss of its data: {moves}"
        f"`{command_line('ottla topics elect {} --unclean', topics)}`"
    )
