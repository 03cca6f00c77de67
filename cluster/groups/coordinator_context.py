"""The settings and topics that apply to groups."""

from ottla.cluster.groups.settings import GroupSettings
from ottla.cluster.groups.topics import TopicsSnapshot


class CoordinatorContext:
    """Holds the current settings and topics for all groups of a coordinator, which alone changes them."""

    __slots__ = ("settings", "topics")

    def __init__(self, settings: GroupSettings) -> None:
        self.settings = settings
        self.topics = TopicsSnapshot({})
