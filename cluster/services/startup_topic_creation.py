"""Delays the creation of topics during cluster startup until enough brokers have registered."""

from collections.abc import Collection
from contextlib import suppress

from msgspec import structs

from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff
from ottla.cluster.failover.controller_client import ControllerClient
from ottla.errors import ErrorCode
from ottla.kraft.metadata.errors import InvalidReplicationFactorError, Refusal
from ottla.kraft.metadata.replies import CreatedTopic, Reply, TopicsCreated
from ottla.kraft.metadata.requests import ControllerRequest, CreateTopics, NewTopic
from ottla.kraft.metadata_cache import Metadata

WAIT_S = 5.0
PAUSE_S = 0.1
MIN_WAIT_S = 0.001
"""The shortest time for attempts: the controller is asked at least once."""


class StartupTopicCreation:
    """Passes requests to the controller, and retries topics that were refused for lack of brokers during startup.

    The `voters` of this node's settings are expected to register. If they do not in time, the refusal is
    retriable and names them.
    """

    def __init__(self, controller: ControllerClient, voters: Collection[int], metadata: Metadata) -> None:
        self._controller = controller
        self._voters = frozenset(voters)
        self._metadata = metadata

    async def call(self, request: ControllerRequest, timeout_s: float) -> Reply:
        """Return the controller's reply. Raises its error if it refuses the whole request."""
        if not isinstance(request, CreateTopics):
            return await self._controller.call(request, timeout_s)
        results: dict[int, CreatedTopic] = {}
        early = list(range(len(request.topics)))

        async def attempt(_timeout_s: float) -> None:
            topics = tuple(request.topics[number] for number in early)
            reply = await self._create(structs.replace(request, topics=topics), timeout_s)
            results.update(zip(early, reply.topics, strict=True))
            early[:] = [number for number in early if self._is_early(request.topics[number], results[number].refusal)]
            if early:
                raise InvalidReplicationFactorError("some brokers have not started yet")

        wait_s = max(min(WAIT_S, timeout_s / 2), MIN_WAIT_S)
        # After a timeout, the reply has a refusal for each topic that is left.
        with suppress(RetryTimeoutError):
            await retry_with_backoff(
                attempt, wait_s, retry_on={InvalidReplicationFactorError.code}, max_pause_s=PAUSE_S
            )
        for number in early:
            results[number] = self._retriable_refusal(results[number])
        return TopicsCreated(topics=tuple(results[number] for number in range(len(request.topics))))

    async def _create(self, request: CreateTopics, timeout_s: float) -> TopicsCreated:
        reply = await self._controller.call(request, timeout_s)
        assert isinstance(reply, TopicsCreated), reply
        return reply

    def expected(self) -> int:
        """Return how many hosts the cluster can have when all voters have registered."""
        image = self._metadata.image
        return image.hosts().count(image.brokers.keys() | self._voters)

    def _missing(self) -> list[int]:
        """Return the voters that have not registered yet, or all voters while every broker is fenced."""
        brokers = self._metadata.image.brokers
        alive = {node_id for node_id, broker in brokers.items() if broker.eligible}
        return sorted((self._voters - brokers.keys()) if alive else self._voters - alive)

    def _is_early(self, new: NewTopic, refusal: Refusal | None) -> bool:
        if refusal is None or refusal.code != ErrorCode.INVALID_REPLICATION_FACTOR:
            return False
        return bool(self._missing()) and -1 <= new.replication_factor <= self.expected()

    def _retriable_refusal(self, created: CreatedTopic) -> CreatedTopic:
        assert created.refusal is not None
        missing = ", ".join(map(str, self._missing()))
        message = f"{created.refusal.message}; the cluster is starting, try again when node {missing} has registered"
        return CreatedTopic(name=created.name, refusal=Refusal(ErrorCode.REQUEST_TIMED_OUT, message, retriable=True))
