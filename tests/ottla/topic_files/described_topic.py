"""A topic as a cluster describes it."""

from collections.abc import Mapping

from ottla.kraft.metadata.config_definitions import TOPIC_KEYS
from ottla.topic_files.model import DescribedTopic


def described(own: Mapping[str, str] | None = None, **inherited: str) -> DescribedTopic:
    """Return a topic with 3 partitions and 3 replicas. The keywords are defaults, such as `retention_ms`."""
    defaults = {key: definition.default_text for key, definition in TOPIC_KEYS.items()} | {"min.insync.replicas": "2"}
    defaults |= {key.replace("_", "."): value for key, value in inherited.items()}
    return DescribedTopic(3, 3, own or {}, {key: defaults[key] for key in defaults.keys() - (own or {}).keys()})
