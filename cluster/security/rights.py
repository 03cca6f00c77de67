"""The rights that a change of the cluster needs."""

from collections.abc import Iterator

from ottla.cluster.security.authorizer import CLUSTER, Operation, Resource, ResourceKind
from ottla.cluster.security.requirements import REQUIRED
from ottla.kraft.metadata.records import ResourceType
from ottla.kraft.metadata.requests import (
    AlterConfigs,
    ControllerRequest,
    CreatePartitions,
    CreateTopics,
    DeleteTopics,
    ReadIndex,
)

_CONFIGURED = {ResourceType.TOPIC: ResourceKind.TOPIC, ResourceType.GROUP: ResourceKind.GROUP}


def rights_for(request: ControllerRequest) -> Iterator[tuple[Operation, Resource]]:
    """Yield the required right for each resource that a change affects."""
    if isinstance(request, ReadIndex):
        return
    # A change has the name of its API.
    required = dict(REQUIRED[type(request).__name__.removesuffix("Request")])
    for resource in _changed(request):
        yield required[resource.kind], resource


def _changed(request: ControllerRequest) -> Iterator[Resource]:
    """Yield the affected topics and groups, or the cluster for anything else."""
    match request:
        case CreateTopics(topics=topics):
            for topic in topics:
                yield Resource(ResourceKind.TOPIC, topic.name)
        case DeleteTopics(names=names):
            for name in names:
                yield Resource(ResourceKind.TOPIC, name)
        case CreatePartitions(topic=name):
            yield Resource(ResourceKind.TOPIC, name)
        case AlterConfigs(changes=changes):
            for change in changes:
                kind = _CONFIGURED.get(change.resource.type)
                yield CLUSTER if kind is None else Resource(kind, change.resource.name)
        case _:
            yield CLUSTER
