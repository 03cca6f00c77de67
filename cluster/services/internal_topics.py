"""Internal topics: clients may read them, but neither write to them nor delete from them."""

from types import MappingProxyType

from ottla.cluster.errors import InternalTopicError
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC, OFFSETS_TOPIC

INTERNAL_TOPICS = MappingProxyType(
    {
        OFFSETS_TOPIC: "holds the state of consumer groups: commit offsets instead",
        DELAYS_TOPIC: "holds delayed records: publish to their own topic",
        "__transaction_state": "is reserved for the state of transactions",
        "__share_group_state": "is reserved for the state of share groups",
    }
)


def check_not_internal(topic: str) -> None:
    """Raise InternalTopicError if clients may not write to the topic."""
    reason = INTERNAL_TOPICS.get(topic)
    if reason is not None:
        raise InternalTopicError(f"{topic} {reason}")
