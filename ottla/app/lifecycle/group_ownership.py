"""Detects other programs that use the app's group id for other topics."""

import re
from collections.abc import Iterable, Sequence

from ottla.app.handlers.errors import AppError
from ottla.client.consumer_protocol import decode_subscription
from ottla.retries import topic_names
from ottla.v1 import groups_pb2 as pb


def check(group: str, members: Iterable[pb.DescribedMember], subscription: Sequence[str] | re.Pattern[str]) -> None:
    """Raise AppError if the group has members, and none of them subscribes to a topic of this app.

    Such programs would not get each other's records, but cause a rebalance whenever a member joins or leaves.
    """
    member_topics = {member.client_id or member.member_id: set(_topics(member)) for member in members}
    # After a deployment, an app may have other schedules.
    member_topics = {
        name: {topic for topic in topics if not topic_names.is_schedule(topic)}
        for name, topics in member_topics.items()
    }
    member_topics = {name: topics for name, topics in member_topics.items() if topics}
    if member_topics and not any(
        _is_subscribed(topic, subscription) for topics in member_topics.values() for topic in topics
    ):
        name, topics = next(iter(member_topics.items()))
        raise AppError(
            f"group {group} is already used for {', '.join(sorted(topics)[:5])} ({name}) by "
            "another program; give this app its own group id"
        )


def _topics(member: pb.DescribedMember) -> Iterable[str]:
    if member.subscribed_topics:
        return member.subscribed_topics
    return decode_subscription(member.metadata).topics if member.metadata else ()


def _is_subscribed(topic: str, subscription: Sequence[str] | re.Pattern[str]) -> bool:
    if isinstance(subscription, re.Pattern):
        return subscription.fullmatch(topic) is not None
    return topic in subscription
