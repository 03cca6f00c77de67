"""Turns the metadata of a restore point into records of this cluster. Pure.

Replicas are placed anew. Leader epochs and producer ids continue far above the saved ones, because clients may
remember later ones.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from uuid import UUID

from msgspec.structs import replace

from ottla.common.formats import LEVEL_9
from ottla.common.wording import counted
from ottla.kraft.metadata import assignments
from ottla.kraft.metadata import records as r
from ottla.kraft.metadata.acls import Permission, ResourceKind, iter_acls
from ottla.kraft.metadata.cluster_defaults import DEFAULTS_KEY, chosen_defaults
from ottla.kraft.metadata.config_definitions import THROTTLED_REPLICAS_KEYS, TOPIC_SYNONYMS
from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.effective_config import config_layers, store_url, topic_resource, topic_value
from ottla.kraft.metadata.errors import InvalidRequestError, TopicExistsError
from ottla.kraft.metadata.group_controls import restored_controls
from ottla.kraft.metadata.image import MetadataImage, TopicImage
from ottla.kraft.metadata.producer_ids import id_after_jump
from ottla.kraft.metadata.recovery import LEADER_EPOCHS
from ottla.kraft.metadata.remote_config import BACKUP_KEYS, TIERED_KEY, URL_KEY
from ottla.kraft.metadata.remote_log import RemoteLog, RemoteState, stays_local
from ottla.kraft.metadata.replies import Restored
from ottla.kraft.metadata.requests import RestoreMetadata
from ottla.kraft.metadata.topic_names import (
    AUDIT_TOPIC,
    CHECK_TOPIC,
    OFFSETS_TOPIC,
    RESERVED_TOPICS,
    SHARE_STATE_TOPIC,
    check_collision,
    check_new_name,
    collision_keys,
)

RECORDS_PER_ENTRY = 4000
"""A log entry ends after the topic that reaches this number."""


def restore_metadata(draft: Draft, request: RestoreMetadata, voters: Collection[int]) -> ControllerResult:
    """Restore one topic, or the next part of a cluster.

    Raises InvalidRequestError, TopicExistsError, and the errors of creating a topic.
    """
    # A voter that has not registered yet never lowers a replication factor.
    hosts = draft.image.hosts().count({*voters, *draft.image.brokers})
    if request.topic:
        topics = [request.saved.topics_by_name[request.topic]]
        check_new_name(request.new_name)
        if request.new_name in RESERVED_TOPICS:
            raise InvalidRequestError(f"{request.new_name} is an internal topic: give it another name with --as")
        check_collision(request.new_name, collision_keys(draft.delta.topic_names()))
        _restore_topic(draft, request, topics[0], (request.new_name, draft.new_uuid()), hosts)
        more = False
    else:
        # Coordinators drop what belongs to unknown topics, so their own topics come last.
        topics = sorted(request.saved.topics_by_id.values(), key=lambda topic: topic.name in RESERVED_TOPICS)
        more = _restore_cluster(draft, request, topics, hosts)
    if request.topic or not draft.image.restore.key:
        _check_space(draft, request)
    reply = Restored(notes=tuple(_notes(draft.image, request, topics, hosts)), more=more)
    return ControllerResult([], reply) if request.validate_only else draft.result(reply)


def _check_space(draft: Draft, request: RestoreMetadata) -> None:
    """Raise InvalidRequestError if a node has no room for its replicas of the partitions that are downloaded."""
    needed = Counter[int]()
    for record in draft.records:
        if isinstance(record, r.RemoteLogRecord) and record.log.is_downloading:
            registration = draft.delta.partition(record.topic_id, record.partition)
            assert registration is not None, record
            needed.update(dict.fromkeys(registration.replicas, record.log.size_bytes))
    for node_id, free_bytes in sorted(request.free_bytes.items()):
        if needed[node_id] > free_bytes:
            if request.keep_in_store and store_url(draft.image):
                remedy = "even --keep-in-store downloads compacted and internal topics, retry logs and dead letters"
            else:
                setting = "" if store_url(draft.image) else f"set {URL_KEY} and "
                remedy = f"or {setting}leave the records in the object store with --keep-in-store"
            raise InvalidRequestError(
                f"node {node_id} needs {needed[node_id]:,} bytes for the restored records, but has {free_bytes:,} "
                f"free: add disk space or nodes; {remedy}"
            )


def _restore_cluster(draft: Draft, request: RestoreMetadata, topics: list[TopicImage], hosts: int) -> bool:
    """Return whether topics are left for another entry."""
    image = draft.image
    names = sorted(image.topics_by_name.keys() - RESERVED_TOPICS - {CHECK_TOPIC})
    if image.restore.key and (image.restore.key != request.key or (image.restore.is_complete and not names)):
        # A topic id must never return: nodes that were down would still have its old logs.
        raise InvalidRequestError(
            "this cluster was restored before: start one with empty data directories, or restore one topic with --topic"
        )
    if image.restore.key and image.restore.keep_in_store != request.keep_in_store:
        began = "with" if image.restore.keep_in_store else "without"
        raise InvalidRequestError(f"this restore has begun {began} --keep-in-store: continue it in the same way")
    state = r.RestoreState(key=request.key, ends=_incomplete_ends(request), keep_in_store=request.keep_in_store)
    if not image.restore.key:
        if names:
            raise InvalidRequestError(
                f"the cluster is not empty: it has {counted(len(names), 'topic')}, such as {names[0]!r}; stop its "
                "clients and delete the topics, or restore one topic with --topic"
            )
        for topic in topics:
            # Whoever can write to the object store chooses these names, and they become the names of folders.
            check_new_name(topic.name)
        draft.emit(state)
        # The cluster's own restore points lack these topics, so the next one is due.
        draft.emit(r.LastRestorePoint(loss_reports=image.last_restore_point.loss_reports))
        next_id = max(image.next_producer_id, request.saved.next_producer_id)
        draft.emit(r.ProducerIds(next_id=id_after_jump(next_id, draft.rng)))
        for record in (*_settings(request.saved, image, hosts), *_access(request.saved, image)):
            draft.emit(record)
    elif image.restore.is_complete:
        return False
    for topic in topics:
        existing = draft.delta.topic_id(topic.name)
        if existing == topic.topic_id or (existing is not None and topic.name in (AUDIT_TOPIC, CHECK_TOPIC)):
            continue
        if len(draft.records) >= RECORDS_PER_ENTRY and not request.validate_only:
            return True
        if existing is not None and topic.name in RESERVED_TOPICS:
            # A client that is still running has caused its creation.
            draft.emit(r.RemoveTopic(topic_id=existing))
        # Retry logs and delayed records name topics by their ids.
        _restore_topic(draft, request, topic, (topic.name, topic.topic_id), hosts)
    draft.emit(replace(state, completed_ms=request.now_ms))
    return False


def _incomplete_ends(request: RestoreMetadata) -> tuple[tuple[str, int, int], ...]:
    saved, topics = request.saved, request.saved.topics_by_name
    ends = {
        (name, number): saved.remote_log(topics[name].topic_id, number).end_offset
        for name, number in request.incomplete
        if name in topics
    }
    progress = (topics[name] for name in (OFFSETS_TOPIC, SHARE_STATE_TOPIC) if name in topics)
    if any(
        saved.remote_log(topic.topic_id, number).is_downloading for topic in progress for number in topic.partitions
    ):
        # The source was restored itself, and had not lowered the offsets of all groups yet.
        for name, number, end_offset in saved.restore.ends:
            ends[name, number] = min(end_offset, ends.get((name, number), end_offset))
    return tuple((*partition, end_offset) for partition, end_offset in ends.items())


def _settings(saved: MetadataImage, image: MetadataImage, hosts: int) -> Iterator[r.Record]:
    if (choice := chosen_defaults(saved.cluster_config)) != chosen_defaults(image.cluster_config):
        yield r.Config(resource_type=r.CLUSTER.type, name=r.CLUSTER.name, key=DEFAULTS_KEY, value=choice)
    own_keys = {DEFAULTS_KEY, URL_KEY, *(BACKUP_KEYS & image.cluster_config.keys())}
    for resource, values in saved.configs.items():
        if resource == r.CLUSTER or resource.type not in (r.ResourceType.TOPIC, r.ResourceType.BROKER):
            for key, value in values.items():
                if key == "default.replication.factor":
                    value = str(min(int(value), hosts))
                if key not in own_keys:
                    yield r.Config(resource_type=resource.type, name=resource.name, key=key, value=value)
    if image.metadata_level >= LEVEL_9:
        yield from restored_controls(saved)
    for entity, rates in saved.quotas.items():
        yield from (r.ClientQuota(entity=entity, key=key, rate=rate) for key, rate in rates.items())


def _access(saved: MetadataImage, image: MetadataImage) -> Iterator[r.Record]:
    yield from (r.AccessControlEntry(acl=acl) for acl in iter_acls(saved.acls))
    for user, credentials in saved.scram_credentials.items():
        if user not in image.scram_credentials:
            for mechanism, credential in credentials.items():
                yield r.UserScramCredential(user=user, mechanism=mechanism, credential=credential)
    if saved.decoy_key and not image.decoy_key:
        yield r.DecoyKey(key=bytes(saved.decoy_key))


def _restore_topic(
    draft: Draft, request: RestoreMetadata, topic: TopicImage, identity: tuple[str, UUID], hosts: int
) -> None:
    name, topic_id = identity
    if draft.delta.topic_id(name) is not None:
        raise TopicExistsError(f"topic {name!r} already exists: delete it, or restore it with --topic and --as")
    draft.emit(r.Topic(name=name, topic_id=topic_id))
    if topic.original_partitions:
        draft.emit(r.TopicGrowth(topic_id=topic_id, original_partitions=topic.original_partitions))
    layers, defaults = config_layers(request.saved, topic=topic.name, static=request.static), draft.config_layers()
    # Other defaults than the source's could delete restored records, so the topic gets the source's as its own values.
    effective = {key: layers.topic_value(key)[0] for key in TOPIC_SYNONYMS}
    values = {key: value for key, value in effective.items() if value != defaults.topic_value(key)[0]}
    for key, value in (values | dict(request.saved.config(topic_resource(topic.name)))).items():
        if key not in THROTTLED_REPLICAS_KEYS:
            draft.emit(r.Config(resource_type=r.ResourceType.TOPIC, name=name, key=key, value=value))
    may_be_remote = topic_value(layers, TIERED_KEY) or (request.keep_in_store and store_url(draft.image))
    downloads = stays_local(name, effective["cleanup.policy"]) or not may_be_remote
    placed: list[tuple[int, ...]] = []
    while count := min(len(topic.partitions) - len(placed), assignments.MAX_PARTITIONS_PER_REQUEST):
        placed += assignments.place_replicas(draft, name, count, min(_replication_factor(topic), hosts), placed)
    for number, replicas in enumerate(placed):
        epoch = topic.partitions[number].leader_epoch + LEADER_EPOCHS
        draft.emit(replace(assignments.new_partition(draft, topic_id, number, replicas), leader_epoch=epoch))
        log = request.saved.remote_log(topic.topic_id, number)
        if log.end_offset:
            state = RemoteState.DOWNLOADING if downloads and log.chains else RemoteState.SERVING
            # Share groups compare leader epochs. A download brings them into the log.
            epochs = log.epochs if state is RemoteState.SERVING else ()
            log = RemoteLog(
                start_offset=log.start_offset,
                chains=log.chains,
                state=state,
                epochs=epochs,
                restored_ms=request.now_ms,
                restored_sequence=request.saved.last_restore_point.sequence + 1,
            )
            # No copy reads the objects that the cluster's own store has already.
            is_in_place = request.saved.cluster_id == draft.image.cluster_id and state is RemoteState.SERVING
            log = replace(log, freed_offset=log.end_offset, scrub_offset=log.start_offset if is_in_place else None)
            draft.emit(r.RemoteLogRecord(topic_id=topic_id, partition=number, log=log))


def _replication_factor(topic: TopicImage) -> int:
    return len(topic.partitions[0].target_replicas)


def _notes(image: MetadataImage, request: RestoreMetadata, topics: list[TopicImage], hosts: int) -> Iterator[str]:
    """Say how the result differs from the source."""
    saved = request.saved
    if reduced := sum(_replication_factor(topic) > hosts for topic in topics):
        yield f"The replication factor of {counted(reduced, 'topic')} is lowered to {hosts}, the number of hosts."
    if not store_url(image):
        yield (
            f"This cluster has no {URL_KEY}. So a partition serves only when it is downloaded, and tiered topics "
            "continue to depend on the source."
        )
    elif request.keep_in_store:
        yield "The disks do not get the restored records, so the object store has their only copy."
    if request.topic and image.topic(topics[0].topic_id):
        yield f"This is a copy of the present {request.topic}."
    yield from _escaped_denials(image, request)
    if request.topic or image.restore.key == request.key:
        return
    if users := sorted(saved.scram_credentials.keys() & image.scram_credentials.keys()):
        yield f"These users exist already and keep their present passwords: {', '.join(users[:100])}."
    if any(resource.type == r.ResourceType.BROKER and resource.name for resource in saved.configs):
        yield "The settings of single brokers are not restored."
    if saved.group_controls and image.metadata_level < LEVEL_9:
        yield f"The pauses and purges of groups are not restored, because they need metadata level {LEVEL_9}."
    if saved.topic(AUDIT_TOPIC) and image.topic(AUDIT_TOPIC):
        yield f"This cluster keeps its own {AUDIT_TOPIC}. Restore the old one with --topic and --as."


def _escaped_denials(image: MetadataImage, request: RestoreMetadata) -> Iterator[str]:
    """Warn of the rules, present or saved, that protect the records under their old name only."""
    denials = dict.fromkeys(
        str(acl)
        for acl in (*iter_acls(image.acls), *iter_acls(request.saved.acls))
        if request.topic
        and (acl.pattern.kind, acl.entry.permission) == (ResourceKind.TOPIC, Permission.DENY)
        and acl.pattern.applies_to(request.topic)
        and not (acl.pattern.applies_to(request.new_name) and acl.entry in image.acls.get(acl.pattern, ()))
    )
    if denials:
        yield (
            f"WARNING: {counted(len(denials), 'ACL')} that protected these records will not apply to "
            f"{request.new_name}, such as {next(iter(denials))}. Add them for that name."
        )
