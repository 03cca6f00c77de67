"""Finds the retry logs and dead-letter topics of groups."""

import asyncio
from collections import OrderedDict
from collections.abc import Mapping
from typing import NamedTuple

from ottla.client.admin import Admin
from ottla.client.group_survey import bounds
from ottla.client.records import TopicPartition
from ottla.cluster.security.caller import Caller
from ottla.retries import topic_names

CACHE_S = 3.0
CALLERS_MAX = 16


class LogTopic(NamedTuple):
    """A topic that may be a retry log or hold dead letters."""

    name: str
    topic_id: str
    """It changes when the topic is created again."""
    leaders: tuple[int, ...]
    """The leader of each partition, or -1."""


class HandlerTopics:
    """The topics that one caller may describe, as they belong to groups."""

    def __init__(self, topics: Mapping[str, LogTopic]) -> None:
        self.topics = topics
        self._retry_logs: dict[str, dict[str, LogTopic]] = {}

    def dead_letter_topic(self, group: str) -> LogTopic | None:
        """Return the dead-letter topic of a group, if it has one."""
        return self.topics.get(topic_names.dead_letters(group))

    def retry_logs(self, group: str) -> Mapping[str, LogTopic]:
        """Return the retry logs of a group, by the topics that it reads."""
        if group in self._retry_logs:
            return self._retry_logs[group]
        logs = {source: self.topics[name] for source, name in topic_names.retry_logs_of(group, self.topics).items()}
        # A request can name any group.
        if logs:
            self._retry_logs[group] = logs
        return logs

    async def groups_with(self, admin: Admin, ending: str) -> tuple[list[str], list[str]]:
        """Return the groups that have a topic with this ending, including deleted groups.

        The second list has a problem for each such topic with records whose group cannot be named.
        """
        known = {topic_names.group_prefix(group.group_id): group.group_id for group in await admin.groups()}
        owners = {
            topic: known.get(f"{name.partition('.')[0]}.") or topic_names.group_of(name)
            for name, topic in self.topics.items()
            if name.endswith(f".{ending}")
        }
        starts, ends = await bounds(
            admin,
            [
                TopicPartition(topic.name, number)
                for topic, group in owners.items()
                for number, leader in enumerate(topic.leaders)
                if not group and leader >= 0
            ],
        )
        problems = [
            f"the group of {name} is unknown: it was deleted, or you lack DESCRIBE on it"
            for name in sorted({each.topic for each in starts if starts[each] < ends[each]})
        ]
        return sorted(set(filter(None, owners.values()))), problems


class HandlerTopicCache:
    """Keeps each caller's list of topics for some seconds, so that live views do not request it every second."""

    def __init__(self) -> None:
        self._cache: OrderedDict[Caller, tuple[float, HandlerTopics]] = OrderedDict()

    async def find_topics(self, admin: Admin, caller: Caller) -> HandlerTopics:
        """Return the topics that the caller could describe a moment ago."""
        now_s = asyncio.get_running_loop().time()
        until_s, cached = self._cache.get(caller) or (now_s, HandlerTopics({}))
        if now_s < until_s:
            return cached
        topics = {
            topic.name: LogTopic(
                topic.name, topic.topic_id, tuple(partition.leader_id for partition in topic.partitions)
            )
            for topic in await admin.topics()
        }
        if topics != cached.topics:
            cached = HandlerTopics(topics)
        self._cache[caller] = (now_s + CACHE_S, cached)
        self._cache.move_to_end(caller)
        if len(self._cache) > CALLERS_MAX:
            self._cache.popitem(last=False)
        return cached
