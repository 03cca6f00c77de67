"""The topics that belong to a group and a topic: the retry log and the dead-letter topic."""

import asyncio
from collections.abc import Awaitable

from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.admin import AdminService
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode
from ottla.kraft.metadata.errors import UnknownTopicError
from ottla.kraft.metadata.replies import TopicsCreated
from ottla.kraft.metadata.requests import CreatePartitions, CreateTopics, NewTopic
from ottla.records.record import Record
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_records import FailureReason
from ottla.retries.dead_letter_topic import DeadLetterTopic, SourcePartition
from ottla.retries.ports import Logs
from ottla.retries.record_lookup import CacheBudget

log = get_logger("consumers")

CONFIGS = {"retention.ms": "-1", "retention.bytes": "-1", "cleanup.policy": "delete"}
"""Records that wait are never deleted by time or size."""
CREATE_S = 15.0


class GroupTopics:
    """Creates these topics when they are first needed, one at a time."""

    def __init__(self, admin: AdminService) -> None:
        self._admin = admin
        self._lock = asyncio.Lock()

    async def create_retry_log(self, group: str, topic: str) -> None:
        """Create a retry log with as many partitions as the topic.

        Raises UnknownTopicError and the controller's refusals.
        """
        async with self._lock:
            source = self._admin.image.topics_by_name.get(topic)
            if source is None:
                raise UnknownTopicError(f"there is no topic {topic!r} any more")
            name, partitions = topic_names.retry_log(group, topic), len(source.partitions)
            retry_log = self._admin.image.topics_by_name.get(name)
            if retry_log is None:
                await self._create_topic(name, partitions)
                retry_log = self._admin.image.topics_by_name.get(name)
            if retry_log is not None and len(retry_log.partitions) < partitions:
                log.warning(
                    "a topic has more partitions now: keys have moved, and newer records may overtake waiting ones",
                    topic=topic,
                    retry_log=name,
                )
                request = CreatePartitions(topic=name, total_count=partitions)
                await self._admin.change(THIS_BROKER, request, CREATE_S)

    async def create_dead_letter_topic(self, group: str) -> None:
        """Create a dead-letter topic with one partition. Raises the controller's refusals."""
        name = topic_names.dead_letters(group)
        async with self._lock:
            if name not in self._admin.image.topics_by_name:
                await self._create_topic(name, 1)

    async def _create_topic(self, name: str, partitions: int) -> None:
        topic = NewTopic(name=name, partitions=partitions, configs=CONFIGS)
        reply = await self._admin.change(THIS_BROKER, CreateTopics(topics=(topic,)), CREATE_S)
        assert isinstance(reply, TopicsCreated), reply
        refusal = reply.topics[0].refusal
        if refusal is not None and refusal.code != ErrorCode.TOPIC_ALREADY_EXISTS:
            raise refusal.to_error()


class GroupDeadLetterTopic(DeadLetterTopic):
    """A group's dead-letter topic, created with its first record."""

    def __init__(self, logs: Logs, group: str, topics: GroupTopics, cache_budget: CacheBudget) -> None:
        super().__init__(logs, group, cache_budget)
        self._group = group
        self._topics = topics

    async def send_to_dead_letters(
        self, source: SourcePartition, record: Record, reason: FailureReason, topic_id: str
    ) -> Awaitable[int]:
        """Create the topic if necessary, then append the record to it."""
        await self._topics.create_dead_letter_topic(self._group)
        return await super().send_to_dead_letters(source, record, reason, topic_id)
