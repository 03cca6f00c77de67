"""The replication settings that a cluster gets with its third voter, unless somebody has set them. Pure.

A cluster that is formed with three voters has them from the start. One that grows gets them once, and then stores
that, so that a setting which is removed later does not count as growth.

Its existing topics keep their minimum of one, as a setting of their own. With a minimum of two, those with two replicas
would refuse writes during every restart, and those with one while their new replicas catch up.
"""

from collections.abc import Collection, Mapping
from itertools import islice

from ottla.common.formats import LEVEL_9
from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.effective_config import topic_resource
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import CLUSTER, Config, ReplicationChosen, ResourceType
from ottla.kraft.metadata.replies import Done

REPLICAS = 3
MINIMUM_KEY = "min.insync.replicas"
TOPICS_PER_ENTRY = 1000


def replication_defaults(voters: int, static: Mapping[str, str]) -> dict[str, str]:
    """Return the broker keys with which topics survive the loss of a node; none with fewer than three voters.

    The keys in `static`, which the operator has set, are left out.
    """
    if voters < REPLICAS:
        return {}
    defaults = {"default.replication.factor": str(REPLICAS)}
    # With two replicas, a minimum of two would refuse writes during every restart.
    if int(static.get("default.replication.factor", REPLICAS)) >= REPLICAS:
        defaults[MINIMUM_KEY] = "2"
    return {key: value for key, value in defaults.items() if key not in static}


def has_grown(image: MetadataImage, voters: Collection[int]) -> bool:
    """Return whether `choose_replication` is due. A voter can take replicas only after it has registered."""
    if image.is_replication_chosen or image.metadata_level < LEVEL_9:
        return False
    return sum(voter in image.brokers for voter in voters) >= REPLICAS


def choose_replication(draft: Draft, voters: Collection[int]) -> ControllerResult:
    """Give a grown cluster its defaults. With many topics, this must be repeated for as long as it `has_grown`."""
    image = draft.image
    if not has_grown(image, voters):
        return draft.result(Done())
    defaults = replication_defaults(len(voters), image.cluster_config)
    if MINIMUM_KEY in defaults:
        inheriting = (name for name in image.topics_by_name if MINIMUM_KEY not in image.config(topic_resource(name)))
        for name in islice(inheriting, TOPICS_PER_ENTRY):
            draft.emit(Config(resource_type=ResourceType.TOPIC, name=name, key=MINIMUM_KEY, value="1"))
    if len(draft.records) < TOPICS_PER_ENTRY:
        for key, value in defaults.items():
            draft.emit(Config(resource_type=CLUSTER.type, name=CLUSTER.name, key=key, value=value))
        draft.emit(ReplicationChosen())
    return draft.result(Done())
