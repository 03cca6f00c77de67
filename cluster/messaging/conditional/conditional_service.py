"""Sends conditional publishes from any node to the leaders, in the same rounds and with the same retries as Publish."""

from collections.abc import Sequence
from typing import NamedTuple

from ottla.cluster.messaging.conditional.conditional_leader import (
    PUBLISH_CONDITIONAL,
    ConditionalBatch,
    ConditionalBatches,
    ConditionalLeader,
)
from ottla.cluster.messaging.conditional.grown_topics import require_original_partitions
from ottla.cluster.messaging.conditional.key_scan import CursorTooOldError
from ottla.cluster.messaging.log_access.log_continuity import Continuation
from ottla.cluster.messaging.publishing.rounds import LEADER_SHARE, CommittedBatches, Outcome, PublishRounds
from ottla.cluster.messaging.reading.cursor import Cursor, Position
from ottla.cluster.peers.rpc import PeerRpc, RpcEndpoint
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.leader_locator import PartitionLeaderLocator
from ottla.cluster.services.metadata_view import MetadataView
from ottla.kraft.metadata.image import MetadataImage


class Condition(NamedTuple):
    """Demands that the keys of a batch were not written since a cursor."""

    cursor: Cursor
    by_key: bool
    """Whether the keys have chosen the partition, and not the client."""
    records: int
    """It applies to this many of the first records."""


class ConditionalPublishService:
    """Lets the leader of a partition decide each conditional publish."""

    def __init__(
        self, leader: ConditionalLeader, rounds: PublishRounds, peers: PeerRpc, metadata_view: MetadataView
    ) -> None:
        """`leader` handles the partitions that this node leads."""
        self._rounds = rounds
        self._leaders = peers.register(PUBLISH_CONDITIONAL, leader, PartitionLeaderLocator(metadata_view))
        self._metadata_view = metadata_view

    def refuse_grown(self, topic: str) -> None:
        """Raise InvalidRequestError if the topic has gained partitions, so that keys cannot choose theirs."""
        require_original_partitions(self._metadata_view.image, topic, self._known_partitions(topic))

    def _known_partitions(self, topic: str) -> int:
        found = self._metadata_view.image.topic(topic)
        # The topic may have just been deleted, but 0 would turn the leader's check off.
        return 1 if found is None else len(found.partitions)

    def find_position(self, topic: str, partition: int, condition: Condition) -> Position:
        """Return where the scan of a partition begins. Raises CursorTooOldError and InvalidRequestError."""
        if (position := condition.cursor.positions.get(partition)) is None:
            if condition.by_key:
                self.refuse_grown(topic)
            reason = f"the cursor has no position for {topic}-{partition}, to which the keys belong"
            raise CursorTooOldError(reason, "use the partition that Get has returned, or Read this one")
        return position

    def submit(
        self,
        caller: Caller,
        topic: str,
        partition: int,
        batch: bytes,
        condition: Condition,
        max_wait_s: float,
        transactional_id: str | None = None,
    ) -> Outcome:
        """Begin to publish a batch if its condition holds. Raises the errors of `find_position`."""
        position = self.find_position(topic, partition, condition)
        continuation = Continuation(condition.cursor.topic_id, position.last_epoch)
        known_partitions = self._known_partitions(topic) if condition.by_key else 0
        request = ConditionalBatch(batch, position.offset, continuation, known_partitions, condition.records)
        destination = _PartitionLeader(self._leaders, caller, topic, partition, position.offset, transactional_id)
        return self._rounds.submit(destination, request, len(batch), max_wait_s)


class _PartitionLeader(NamedTuple):
    """The leader of a partition as a `Destination`. It checks the caller's rights, so each caller has its own."""

    leaders: RpcEndpoint[ConditionalBatches, CommittedBatches]
    caller: Caller
    topic: str
    partition: int
    position: int
    """Only requests with equally long scans share their rounds, so that none waits for an older cursor."""
    transactional_id: str | None

    @property
    def name(self) -> str:
        return f"{self.topic}-{self.partition}"

    @property
    def stops_at_refusal(self) -> bool:
        return False

    def leader_in(self, image: MetadataImage) -> int | None:
        registration = image.partition(self.topic, self.partition)
        return None if registration is None else registration.leader

    async def attempt(
        self, requests: Sequence[ConditionalBatch], _orders: Sequence[int], timeout_s: float
    ) -> CommittedBatches:
        wait_ms = int(LEADER_SHARE * timeout_s * 1000)
        sent = ConditionalBatches(self.caller, self.topic, self.partition, wait_ms, requests, self.transactional_id)
        return await self.leaders.call_target_once(sent, timeout_s)
