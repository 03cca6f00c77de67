"""Writes the audit log to a topic."""

from collections.abc import Sequence
from uuid import uuid4

from ottla.cluster.errors import UnknownTopicOrPartitionError
from ottla.cluster.messaging.publishing.publish_service import PublishService
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.internal_topic_creation import InternalTopic
from ottla.cluster.services.internal_topic_guard import AUDIT_WRITER
from ottla.common.clock import Clock
from ottla.kraft.metadata.topic_names import AUDIT_TOPIC
from ottla.records.record import BatchBuilder
from ottla.storage.producers.request_ids import id_of

CONFIGS = {"cleanup.policy": "delete", "retention.ms": str(90 * 86_400_000), "retention.bytes": str(1 << 30)}
WRITE_S = 5.0
BATCH_BYTES = 256 << 10


class AuditTopic:
    """Appends one record for each line to partition 0 of `__audit_log`, and creates that topic when it is needed."""

    def __init__(self, admin: AdminService, publish: PublishService, clock: Clock) -> None:
        self._admin = admin
        self._publish = publish
        self._clock = clock
        self._topic = InternalTopic(admin, AUDIT_TOPIC, 1, CONFIGS)

    async def write_lines(self, lines: Sequence[bytes]) -> None:
        """Return when the lines are committed. Raises OttlaError."""
        if AUDIT_TOPIC not in self._admin.current_image().topics_by_name:
            await self._topic.create()
        if AUDIT_TOPIC not in self._admin.image.topics_by_name:
            raise UnknownTopicOrPartitionError(f"{AUDIT_TOPIC} has not been created yet")
        builders = [BatchBuilder()]
        for line in lines:
            if builders[-1].size > BATCH_BYTES:
                builders.append(BatchBuilder())
            builders[-1].append(self._clock.wall_ms(), None, line)
        batches = [
            builder.build(producer_id=id_of(uuid4().hex), producer_epoch=0, base_sequence=0) for builder in builders
        ]
        _, error = await self._publish.publish(AUDIT_WRITER, AUDIT_TOPIC, 0, batches, WRITE_S)
        if error is not None:
            raise error
