"""A cluster's choice between Ottla's defaults and Kafka's. Pure.

Kafka's defaults delete records and offsets after seven days, whether or not anybody has read them. With Ottla's,
nothing expires unless somebody has asked for it. The choice only replaces defaults, so every setting outranks it.

The node that creates a cluster stores the choice as a cluster setting. A cluster without the setting is older than the
choice, and has sized its disks for Kafka's defaults. So the setting can be changed, but never removed.
"""

from collections.abc import Mapping

from ottla.kraft.metadata.config_engine import INT32_MAX

DEFAULTS_KEY = "cluster.defaults"
OTTLA, KAFKA = "ottla", "kafka"
NEVER_MINUTES = INT32_MAX
"""Kafka has no value for offsets that never expire. This one lasts 4,000 years."""

OWN_DEFAULTS: Mapping[str, str] = {
    # With the delays of released records, 20 deliveries last for 14 minutes.
    "group.share.delivery.count.limit": "20",
    "group.share.max.delivery.count.limit": "25",
    "log.retention.ms": "-1",
    "offsets.retention.minutes": str(NEVER_MINUTES),
    "share.auto.offset.reset": "earliest",
    "share.delivery.count.limit": "20",
    "share.isolation.level": "read_committed",
}
"""Where Ottla's defaults differ from those in the definitions, by the key of the broker or group."""


def chosen_defaults(cluster_config: Mapping[str, str]) -> str:
    """Return OTTLA or KAFKA."""
    return cluster_config.get(DEFAULTS_KEY, KAFKA)
