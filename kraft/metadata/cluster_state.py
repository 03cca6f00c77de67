"""State of the cluster as a whole: its id, its metadata level, its producer ids."""

import base64

from ottla.common.formats import LEVEL_9
from ottla.kraft.metadata import records
from ottla.kraft.metadata.cluster_defaults import DEFAULTS_KEY, OTTLA
from ottla.kraft.metadata.config_definitions import CLUSTER_ONLY_KEYS
from ottla.kraft.metadata.configs import normalised
from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.errors import FeatureUpdateFailedError
from ottla.kraft.metadata.image import snapshot_records
from ottla.kraft.metadata.producer_ids import next_free_id
from ottla.kraft.metadata.records import (
    CLUSTER,
    LATEST_METADATA_LEVEL,
    MIN_METADATA_LEVEL,
    ClusterId,
    Config,
    FeatureLevel,
    ProducerIds,
    ReplicationChosen,
)
from ottla.kraft.metadata.replication_defaults import REPLICAS
from ottla.kraft.metadata.replies import Done, MetadataLevelUpdated, ProducerIdBlock
from ottla.kraft.metadata.requests import AllocateProducerIds, Bootstrap, ReadIndex, UpdateMetadataLevel
from ottla.migrations.raise_records import records_for_raise
from ottla.retries import topic_names

PRODUCER_ID_BLOCK = 1000


def bootstrap(draft: Draft, request: Bootstrap) -> ControllerResult:
    """Write the first records of a cluster: the level, the cluster id, and the cluster-wide keys (CLUSTER_ONLY_KEYS)
    from the controller's static configuration. Does nothing in a cluster that has an id.
    """
    if draft.image.cluster_id:
        return draft.result(Done())
    draft.emit(FeatureLevel(metadata_level=request.metadata_level))
    random_id = base64.urlsafe_b64encode(draft.rng.randbytes(16)).decode().rstrip("=")
    draft.emit(ClusterId(cluster_id=request.cluster_id or random_id))
    _write_cluster_defaults(draft)
    if request.voters >= REPLICAS and request.metadata_level >= LEVEL_9:
        draft.emit(ReplicationChosen())
    return draft.result(Done())


def _write_cluster_defaults(draft: Draft) -> None:
    """Write the cluster-wide settings of the controller's static configuration for which the log has no value yet."""
    known = draft.image.cluster_config
    static = {DEFAULTS_KEY: OTTLA, **draft.static}
    initial = {key: value for key, value in sorted(static.items()) if key in CLUSTER_ONLY_KEYS and key not in known}
    for key, value in normalised(CLUSTER, initial).items():
        draft.emit(Config(resource_type=CLUSTER.type, name=CLUSTER.name, key=key, value=value))


def read_index(draft: Draft, _request: ReadIndex) -> ControllerResult:
    """Change nothing: the requested offset is part of every reply."""
    return draft.result(Done())


def update_metadata_level(draft: Draft, request: UpdateMetadataLevel) -> ControllerResult:
    """Raise the level once every registered broker supports it. Raises FeatureUpdateFailedError."""
    current = draft.image.metadata_level
    if request.level < current:
        raise FeatureUpdateFailedError(
            f"the metadata level {current} cannot be lowered to {request.level}: older releases could not read the log"
        )
    if request.level > LATEST_METADATA_LEVEL:
        raise FeatureUpdateFailedError(
            f"the metadata level {request.level} is not supported by this controller, which supports up to "
            f"{LATEST_METADATA_LEVEL}: upgrade all nodes first"
        )
    behind = [
        node_id
        for node_id, broker in sorted(draft.delta.brokers().items())
        if broker.max_metadata_level < request.level
    ]
    # The controller raises a cluster to the lowest level only when no older release runs any more (`migrations`).
    if behind and request.level > max(current, MIN_METADATA_LEVEL):
        raise FeatureUpdateFailedError(
            f"the brokers {behind} do not support the metadata level {request.level}: upgrade or unregister them first"
        )
    if request.level > current:
        draft.emit(FeatureLevel(metadata_level=request.level))
    if current < MIN_METADATA_LEVEL <= request.level:
        snapshot = records.encode(snapshot_records(draft.image), current)
        for record in records.decode(records_for_raise(snapshot, draft.static, topic_names, request.findings)):
            draft.emit(record)
    return draft.result(MetadataLevelUpdated(level=request.level))


def allocate_producer_ids(draft: Draft, request: AllocateProducerIds) -> ControllerResult:
    """Allocate a block of producer ids to a broker, even to an unregistered one: a client may need an id while its node
    is still registering.

    No block is allocated twice, so a block that an earlier incarnation of the node requested is only wasted.
    """
    first = next_free_id(draft.image.next_producer_id, draft.rng)
    draft.emit(
        ProducerIds(next_id=first + PRODUCER_ID_BLOCK, broker=request.node_id, broker_epoch=request.broker_epoch)
    )
    return draft.result(ProducerIdBlock(first_id=first, count=PRODUCER_ID_BLOCK))
