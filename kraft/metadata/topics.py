"""Creates, extends and deletes topics. A topic's identity is its UUID (KAFKA-12257); a name may be used again for
another topic.
"""

from collections.abc import Collection, Mapping, Sequence
from uuid import UUID

from msgspec import structs

from ottla.common.wording import counted
from ottla.kraft.metadata import assignments
from ottla.kraft.metadata.configs import normalised
from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.effective_config import broker_value, check_finished_retention, check_together, topic_resource
from ottla.kraft.metadata.errors import (
    FencedLeaderEpochError,
    InvalidPartitionsError,
    InvalidReplicaAssignmentError,
    InvalidReplicationFactorError,
    InvalidRequestError,
    MetadataError,
    Refusal,
    TopicExistsError,
    UnknownTopicError,
)
from ottla.kraft.metadata.records import Config, RemoveTopic, RetryLogClosure, Topic, TopicGrowth
from ottla.kraft.metadata.replies import CreatedTopic, DeletedTopic, Done, TopicsCreated, TopicsDeleted
from ottla.kraft.metadata.requests import (
    CloseRetryLog,
    CreatePartitions,
    CreateTopics,
    DeleteRetryLog,
    DeleteTopics,
    NewTopic,
)
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC, check_collision, check_new_name, collision_keys
from ottla.kraft.metadata.topic_roles import check_deletable, check_extendable


def create_topics(draft: Draft, request: CreateTopics, voters: Collection[int]) -> ControllerResult:
    """Create topics; each one succeeds or fails by itself. With validate_only nothing is created."""
    existing = collision_keys(draft.delta.topic_names())
    created = []
    for new in request.topics:
        try:
            check_new_name(new.name)
            if draft.delta.topic_id(new.name) is not None:
                raise TopicExistsError(f"topic {new.name!r} already exists")
            check_collision(new.name, existing)
            created.append(_create(draft, new, voters))
            existing.update(collision_keys([new.name]))
        except MetadataError as error:
            created.append(CreatedTopic(name=new.name, refusal=Refusal.of(error)))
    reply = TopicsCreated(topics=tuple(created))
    return ControllerResult([], reply) if request.validate_only else draft.result(reply)


def _create(draft: Draft, new: NewTopic, voters: Collection[int]) -> CreatedTopic:
    """Validate everything, then emit the records: a refused topic leaves no record behind."""
    resource = topic_resource(new.name)
    configs: Mapping[str, str] = normalised(resource, new.configs)
    check_together(layers := structs.replace(draft.config_layers(), topic=configs))
    check_finished_retention(new.name, layers, draft.delta.metadata_level)
    replicas = _replicas(draft, new, voters)
    topic_id = draft.new_uuid()
    draft.emit(Topic(name=new.name, topic_id=topic_id))
    for number, chosen in enumerate(replicas):
        draft.emit(assignments.new_partition(draft, topic_id, number, chosen))
    for key, value in configs.items():
        draft.emit(Config(resource_type=resource.type, name=resource.name, key=key, value=value))
    return CreatedTopic(name=new.name, topic_id=topic_id, partitions=len(replicas), replication_factor=len(replicas[0]))


def _replicas(draft: Draft, new: NewTopic, voters: Collection[int]) -> list[tuple[int, ...]]:
    if new.assignments:
        _check_counts_match_assignments(new)
        return assignments.check_manual(draft, new.name, new.assignments, len(new.assignments[0]))
    _check_counts(new)
    config_layers = draft.config_layers()
    partitions, factor = new.partitions, new.replication_factor
    if partitions <= 0:
        partitions = broker_value(config_layers, "num.partitions")
    if factor <= 0:
        factor = broker_value(config_layers, "default.replication.factor")
        if factor <= len(voters):
            # A new cluster takes its default from the number of voters, before it knows that they share hosts. A host
            # that has not registered yet never lowers the default.
            factor = min(factor, draft.image.hosts().count({*voters, *draft.image.brokers}))
    return assignments.place_replicas(draft, new.name, partitions, factor)


def _check_counts(new: NewTopic) -> None:
    if new.partitions < -1:
        raise InvalidPartitionsError(
            f"topic {new.name!r} cannot have {new.partitions} partitions: it needs at least one"
        )
    if new.replication_factor < -1:
        raise InvalidReplicationFactorError(
            f"topic {new.name!r} cannot have replication factor {new.replication_factor}: it needs at least 1"
        )


def _check_counts_match_assignments(new: NewTopic) -> None:
    if new.partitions not in (-1, 0, len(new.assignments)):
        raise InvalidRequestError(
            f"topic {new.name!r} requests {counted(new.partitions, 'partition')} and gives "
            f"{counted(len(new.assignments), 'assignment')}: give one or the other"
        )
    if new.replication_factor not in (-1, 0, len(new.assignments[0])):
        raise InvalidReplicaAssignmentError(
            f"topic {new.name!r} requests replication factor {new.replication_factor} and assigns "
            f"{counted(len(new.assignments[0]), 'replica')}: give one or the other"
        )


def delete_topics(draft: Draft, request: DeleteTopics) -> ControllerResult:
    """Delete topics; each one succeeds or fails by itself."""
    deleted = []
    for name in request.names:
        try:
            topic_id = draft.known_topic(name)
            check_deletable(name)
            draft.emit(RemoveTopic(topic_id=topic_id))
            deleted.append(DeletedTopic(name=name, topic_id=topic_id))
        except MetadataError as error:
            deleted.append(DeletedTopic(name=name, refusal=Refusal.of(error)))
    return draft.result(TopicsDeleted(topics=tuple(deleted)))


def close_retry_log(draft: Draft, request: CloseRetryLog) -> ControllerResult:
    """Close a retry log, or open it again. Raises UnknownTopicError, FencedLeaderEpochError."""
    _check_retry_log_request(draft, request)
    closed_by = request.coordinator if request.is_closed else None
    draft.emit(RetryLogClosure(topic_id=request.topic_id, version=request.closure_version + 1, closed_by=closed_by))
    return draft.result(Done())


def delete_retry_log(draft: Draft, request: DeleteRetryLog) -> ControllerResult:
    """Delete a retry log that has been closed since its sender read it.

    Raises UnknownTopicError, FencedLeaderEpochError.
    """
    _check_retry_log_request(draft, request)
    draft.emit(RemoveTopic(topic_id=request.topic_id))
    return draft.result(Done())


def _check_retry_log_request(draft: Draft, request: CloseRetryLog | DeleteRetryLog) -> None:
    topic = draft.image.topics_by_id.get(request.topic_id)
    if topic is None:
        raise UnknownTopicError(f"topic {request.name!r} with the id {request.topic_id} was already deleted")
    if not draft.image.is_current(request.coordinator):
        raise FencedLeaderEpochError(
            f"node {request.coordinator.node_id} no longer leads {OFFSETS_TOPIC}-"
            f"{request.coordinator.offsets_partition} in the leader epoch {request.coordinator.leader_epoch}: the "
            f"present leader decides about {request.name}"
        )
    if topic.closure_version != request.closure_version:
        raise FencedLeaderEpochError(
            f"{request.name} has the closure version {topic.closure_version}, not {request.closure_version}: it was "
            "closed or opened in the meantime, so read it again"
        )


def create_partitions(draft: Draft, request: CreatePartitions) -> ControllerResult:
    """Add partitions to a topic, with the replication factor of its first partition.

    Raises UnknownTopicError, InvalidPartitionsError, InvalidReplicationFactorError, InvalidReplicaAssignmentError.
    """
    topic_id = draft.known_topic(request.topic)
    check_extendable(request.topic)
    existing = [partition.target_replicas for partition in draft.delta.partitions_of(topic_id).values()]
    added = request.total_count - len(existing)
    if added <= 0:
        raise InvalidPartitionsError(
            f"topic {request.topic!r} already has {counted(len(existing), 'partition')}, and you asked for a total of "
            f"{request.total_count}: partitions can only be added"
        )
    replicas = _added_replicas(draft, request, existing, added)
    if not request.validate_only:
        _emit_added(draft, topic_id, len(existing), replicas)
    return draft.result(Done())


def _added_replicas(
    draft: Draft, request: CreatePartitions, existing: Sequence[tuple[int, ...]], added: int
) -> list[tuple[int, ...]]:
    factor = len(existing[0])
    if not request.assignments:
        return assignments.place_replicas(draft, request.topic, added, factor, existing)
    if len(request.assignments) != added:
        raise InvalidReplicaAssignmentError(
            f"topic {request.topic!r} gets {counted(added, 'new partition')}, but "
            f"{counted(len(request.assignments), 'assignment is', 'assignments are')} given"
        )
    return assignments.check_manual(draft, request.topic, request.assignments, factor)


def _emit_added(draft: Draft, topic_id: UUID, first: int, replicas: Sequence[tuple[int, ...]]) -> None:
    if not draft.image.topics_by_id[topic_id].original_partitions:
        draft.emit(TopicGrowth(topic_id=topic_id, original_partitions=first))
    for number, chosen in enumerate(replicas, start=first):
        draft.emit(assignments.new_partition(draft, topic_id, number, chosen))
