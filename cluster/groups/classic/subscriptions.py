"""Reads the topics to which the members of a classic group have subscribed, if their metadata can be decoded."""

from collections.abc import Iterable

from ottla.wire.consumer_protocol import PROTOCOL_TYPE, ConsumerProtocolSubscription, read
from ottla.wire.errors import WireError


def subscribed_topics(protocol_type: str | None, subscriptions: Iterable[bytes]) -> frozenset[str] | None:
    """Return the topics of all members, or None if they are unknown: only the consumer protocol's can be decoded."""
    if protocol_type != PROTOCOL_TYPE:
        return None
    topics: set[str] = set()
    for data in subscriptions:
        try:
            topics.update(read(ConsumerProtocolSubscription, data).topics)
        except WireError:
            return None
    return frozenset(topics)
