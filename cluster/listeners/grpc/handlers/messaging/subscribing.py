"""Checks group names, subscribed topics and nacks."""

from collections.abc import Sequence

from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.groups.topics import compiled
from ottla.cluster.messaging.consumers.consumer_rights import ConsumerRights
from ottla.cluster.messaging.consumers.nacks import NegativeAck
from ottla.cluster.services.internal_topic_guard import check_not_internal
from ottla.cluster.services.metadata_view import MetadataView
from ottla.common.commands import command_line
from ottla.kraft.metadata.errors import InvalidRequestError, UnknownTopicError
from ottla.kraft.metadata.required_level import require_level
from ottla.v1 import messaging_pb2 as pb

GROUP_MAX = 200
"""Maximum length of a group's name: the names of its retry and dead-letter topics begin with it."""
DELAY_MS_MAX = 7 * 24 * 60 * 60 * 1000
"""A group's uncommitted state expires after a week."""


def check_group(group: str) -> None:
    """Raise InvalidRequestError if a group's name is empty or too long."""
    if not 0 < len(group) <= GROUP_MAX:
        raise InvalidRequestError(
            f"a group's name needs 1 to {GROUP_MAX} characters, this one has {len(group)}: members use the same name"
        )


async def check_topics(
    metadata_view: MetadataView, rights: ConsumerRights, topics: Sequence[str], pattern: str
) -> None:
    """Check that the client may consume the topics, and that they exist: with a mistyped name it would wait forever.

    Raises AuthorizationError, InternalTopicError, UnknownTopicError, InvalidRegularExpressionError, NotCaughtUpError.
    """
    rights.require_topics(())
    yield_budget = YieldBudget()
    for topic in topics:
        await yield_budget.pause()
        rights.require_topics((topic,))
        check_not_internal(topic)
    certain = await metadata_view.refresh_topics(topics)
    known = metadata_view.image.topics_by_name
    missing = [topic for topic in topics if topic not in known]
    if pattern:
        regex = compiled(pattern)
        if not any(regex.fullmatch(name) and rights.may_consume(name) for name in known):
            raise UnknownTopicError(
                f"no topic matches {pattern[:100]!r}: the pattern must match the whole name; create a topic first"
            )
    if missing and not certain:
        raise NotCaughtUpError(
            f"this node does not know the topic {missing[0]!r}, and no controller is available: try another node"
        )
    if missing:
        raise UnknownTopicError(
            f"there is no topic {missing[0]!r}: `{command_line('ottla topics create {}', missing[0])}` creates it"
        )


def checked_nack(nack: pb.Nack, metadata_level: int) -> NegativeAck:
    """Return a client's nack. Raises InvalidRequestError, and UnsupportedMetadataLevelError for `postpone`."""
    if nack.postpone:
        # An older node would count the delivery, and could make a healthy job a dead letter.
        require_level(metadata_level, "Nack.postpone")
        if nack.reject:
            raise InvalidRequestError(f"the nack of {nack.ack_id[:100]!r} has both postpone and reject: set only one")
    if not 0 <= nack.delay_ms <= DELAY_MS_MAX:
        raise InvalidRequestError(f"a delay of {nack.delay_ms} ms is invalid: use 0 to {DELAY_MS_MAX} (one week)")
    return NegativeAck.bounded(
        nack.ack_id, nack.delay_ms, nack.reason.name, nack.reason.message, reject=nack.reject, postpone=nack.postpone
    )
