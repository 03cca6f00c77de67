"""Detects other programs that use the app's group id for other topics."""

import re
from collections.abc import Iterable, Sequence

from ottla.app.handlers.errors import AppError
from ottla.client.consumer_protocol import decode_subscription
from ottla.retries import topic_names
from ottla.v1 import groups_pb2 as pb


def check(group: str, members: Iterable[pb.DescribedMember], wanted: Sequence[str] | re.Pattern[str]) -> None:
    """Raise AppError if the group has members, and none of them subscribes to a topic of this app.

    Such programs would not get each other's records, but cause a rebalance whenever a member joins or leaves.
    """
    theirs = {each.client_id or each.member_id: set(_topics(each)) for each in members}
    # After a deployment, an app may have other schedules.
    theirs = {name: {each for each in topics if not topic_names.is_schedule(each)} for name, topics in theirs.items()}
    theirs = {name: topics for name, topics in theirs.items() if topics}
    if theirs and not any(_is_wanted(topic, wanted) for topics in theirs.values() for topic in topics):
        name, topics = next(iter(theirs.items()))
        raise AppError(
            f"group {group} is already used for {', '.join(sorted(topics)[:5])} ({name}) by "
            "another program; give this app its own group id"
        )


def _topics(member: pb.DescribedMember) -> Iterable[str]:
    if member.subscribed_topics:
        return member.subscribed_topics
    return decode_subscription(member.metadata).topics if member.metadata else ()


def _is_wanted(topic: str, wanted: Sequence[str] | re.Pattern[str]) -> bool:
    if isinstance(wanted, re.Pattern):
        return wanted.fullmatch(topic) is not None
    return topic in wanted
