"""Forwards failed records to retry topics that are shared with Java programs."""

from collections.abc import Awaitable

from ottla.records.record import Record
from ottla.retries.core.dead_letter_records import FailureReason
from ottla.retries.core.retry_topics import RetryTopicStep
from ottla.retries.dead_letter_topic import DeadLetterTopic, SourcePartition
from ottla.retries.ports import DueClock, Logs, NewRecord


class NextTopic(DeadLetterTopic):
    """Replaces the dead-letter topic: sends failed records to the next retry topic."""

    def __init__(self, logs: Logs, group: str, step: RetryTopicStep, clock: DueClock) -> None:
        super().__init__(logs, group)
        self._step = step
        self._clock = clock

    async def send_to_dead_letters(
        self, source: SourcePartition, record: Record, reason: FailureReason, topic_id: str
    ) -> Awaitable[int]:
        """Send the record to the same partition of the next topic, as Spring Kafka does."""
        headers = self._step.headers(record.headers, source.origin(record, topic_id), reason, self._clock.now_ms())
        topic = self._step.next_topic(reason)
        new = NewRecord(record.key, record.value, headers)
        return await self._logs.send(topic, source.partition, new)
