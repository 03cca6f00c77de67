"""Resolves the regular expressions of a KIP-848 group with the rights of its members, as Kafka does. Pure."""

from collections.abc import Mapping
from typing import Protocol

from ottla.cluster.groups.consumer.reconciliation import ConsumerMember
from ottla.cluster.groups.topics import TopicsSnapshot


class TopicViewer(Protocol):
    """The rights of the client that has sent a heartbeat."""

    @property
    def acls(self) -> object:
        """An object that stays the same for as long as the cluster's ACLs do, as of the heartbeat."""
        ...

    def sees_topic(self, name: str) -> bool:
        """Return whether the client may describe a topic."""
        ...


class RegexViewers:
    """Remembers whose rights apply to each expression: those of one member that uses it.

    They are not stored. A new coordinator keeps the stored matches of an expression until such a member's heartbeat.
    """

    def __init__(self) -> None:
        self._by_regex: dict[str, tuple[str, TopicViewer]] = {}

    def offer_viewer(self, member: ConsumerMember, viewer: TopicViewer) -> bool:
        """Use a member's rights if its expression has none, or if the ACLs have changed. Returns whether it did."""
        if member.regex is None:
            return False
        known = self._by_regex.get(member.regex)
        if known is not None and known[1].acls is viewer.acls:
            return False
        self._by_regex[member.regex] = member.member_id, viewer
        return True

    def forget_unused(self, members: Mapping[str, ConsumerMember]) -> None:
        """Forget the rights of members that have left or changed their expression."""
        self._by_regex = {
            regex: (member_id, viewer)
            for regex, (member_id, viewer) in self._by_regex.items()
            if member_id in members and members[member_id].regex == regex
        }

    def visible_matches(self, regex: str, topics: TopicsSnapshot) -> tuple[str, ...] | None:
        """Return the matching topics that are not hidden, or None if the rights are unknown."""
        known = self._by_regex.get(regex)
        return None if known is None else tuple(filter(known[1].sees_topic, topics.matching(regex)))
