"""Counts scheduled records for the commands that only mention them, and must work without that number."""

import asyncio
from collections.abc import Collection, Sequence
from typing import NamedTuple

from ottla.client.admin import Admin
from ottla.client.errors import ClientError
from ottla.common.commands import command_line
from ottla.common.wording import counted
from ottla.retries import topic_names
from ottla.v1.messaging_pb2 import ScheduledCount

MAX_WAIT_S = 3.0


class ScheduledCounts(NamedTuple):
    """What waits for some topics."""

    by_topic: dict[str, ScheduledCount] | None
    """None if a coordinator has not answered, or a right is missing."""

    def records(self, topic: str) -> int | None:
        """Return how many wait for a topic; None if that is not known."""
        return None if self.by_topic is None else self.by_topic.get(topic, ScheduledCount()).records

    def only(self, topics: Collection[str]) -> ScheduledCounts:
        """Return the counts of some of the topics."""
        if self.by_topic is None and topics:
            return self
        return ScheduledCounts({topic: count for topic, count in (self.by_topic or {}).items() if topic in topics})

    @property
    def total(self) -> int | None:
        """How many wait for all the topics; None if that is not known."""
        return None if self.by_topic is None else sum(count.records for count in self.by_topic.values())

    def sentences(self) -> list[str]:
        """Say what waits; nothing if nothing does."""
        if self.by_topic is None:
            return ["The number of scheduled records is unknown at the moment."]
        return [
            f"{counted(count.records, 'scheduled record waits', 'scheduled records wait')} for {topic}"
            f"{f' ({count.held} held back)' if count.held else ''}: see `{list_command(topic)}`."
            for topic, count in self.by_topic.items()
        ]


async def scheduled_counts(admin: Admin, topics: Sequence[str]) -> ScheduledCounts:
    """Ask briefly what waits for some topics. Those that do not exist have nothing."""
    if not topics:
        return ScheduledCounts({})
    try:
        async with asyncio.timeout(MAX_WAIT_S):
            return ScheduledCounts({count.topic: count for count in await admin.count_scheduled(sorted(set(topics)))})
    except ClientError, TimeoutError:
        return ScheduledCounts(None)


async def purged_topics(admin: Admin, group: str, topic: str | None) -> list[str]:
    """Return the topics whose scheduled records a purge leaves. Raises ClientError."""
    if topic:
        return [topic]
    return sorted({each.topic for each in await admin.group_offsets(group) if not topic_names.is_schedule(each.topic)})


def list_command(topic: str) -> str:
    """Return the command that lists what waits for a topic."""
    return command_line("ottla scheduled list {}", topic)
