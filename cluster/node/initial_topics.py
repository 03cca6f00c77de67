"""Creates the topics of `KAFKA_CREATE_TOPICS` when a node starts."""

import asyncio
from collections.abc import Sequence

from ottla.cluster.node.broker import Broker
from ottla.cluster.security.caller import THIS_BROKER
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.replies import TopicsCreated
from ottla.kraft.metadata.requests import CreateTopics, NewTopic

log = get_logger("node")

RETRY_S = 5.0


class InitialTopics:
    """The topics that a node has yet to create. It never changes a topic that exists."""

    def __init__(self, broker: Broker, topics: Sequence[NewTopic]) -> None:
        self._broker = broker
        self._pending = {topic.name: topic for topic in topics}
        self._logged_reasons: dict[str, str] = {}
        self.attempted = asyncio.Event()
        """Set after the first attempt. A node waits no longer, because other brokers may wait until it is healthy."""

    async def create_topics(self) -> None:
        """Return when each topic exists, or was refused for a reason that more brokers would not remove."""
        await self._attempt()
        self.attempted.set()
        while self._pending:
            await asyncio.sleep(RETRY_S)
            await self._attempt()

    async def _attempt(self) -> None:
        if not self._pending:
            return
        await self._broker.lease.unfenced.wait()
        try:
            reply = await self._broker.admin.change(
                THIS_BROKER, CreateTopics(topics=tuple(self._pending.values())), None
            )
        except OttlaError as error:
            for name in self._pending:
                self._warn(name, str(error), will_retry=True)
            return
        assert isinstance(reply, TopicsCreated), reply
        for topic in reply.topics:
            refusal, will_retry = topic.refusal, False
            if refusal is None:
                log.info("created a topic of KAFKA_CREATE_TOPICS", topic=topic.name)
            elif refusal.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                will_retry = refusal.retriable or refusal.code == ErrorCode.INVALID_REPLICATION_FACTOR
                self._warn(topic.name, refusal.message, will_retry=will_retry)
            if not will_retry:
                del self._pending[topic.name]

    def _warn(self, name: str, reason: str, *, will_retry: bool) -> None:
        if self._logged_reasons.get(name) != reason:
            self._logged_reasons[name] = reason
            log.warning(
                "cannot create a topic of KAFKA_CREATE_TOPICS", topic=name, reason=reason, will_retry=will_retry
            )
