"""Replication throttles from the effective settings (KIP-73). Pure."""

from ottla.cluster.replication.replication_quota import Throttle
from ottla.kraft.metadata.effective_config import ConfigLayers, broker_value
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import ResourceType


def throttle(image: MetadataImage, layers: ConfigLayers, role: str) -> Throttle:
    """Return the throttle for a node's replicas in the role `leader` or `follower`, given the node's settings."""
    key = f"{role}.replication.throttled.replicas"
    listed = {}
    for resource, values in image.configs.items():
        replicas = values.get(key)
        if replicas and resource.type == ResourceType.TOPIC:
            topic = image.topics_by_name.get(resource.name)
            if topic is not None:
                listed[topic.topic_id] = replicas
    return Throttle(broker_value(layers, f"{role}.replication.throttled.rate"), listed)
