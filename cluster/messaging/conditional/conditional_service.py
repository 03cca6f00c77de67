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
from ottla.cluster.messaging.reading.cursor import Cursor
from ottla.cluster.peers.rpc import PeerRpc, RpcEndpoint
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.leader_locator import PartitionLeaderLocator
from ottla.cluster.services.metadata_view import MetadataView
from ottla.kraft.metadata.image import MetadataImage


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

    def submit(
        self,
        caller: Caller,
        topic: str,
        partition: int,
        batch: bytes,
        cursor: Cursor,
        max_wait_s: float,
        *,
        by_key: bool,
    ) -> Outcome:
        """Begin to publish a batch unless its keys were written since the cursor.

        `by_key` says that the client has not chosen the partition. Raises CursorTooOldError and InvalidRequestError.
        """
        position = cursor.positions.get(partition)
        if position is None:
            if by_key:
                self.refuse_grown(topic)
            reason = f"the cursor has no position for {topic}-{partition}, to which the keys belong"
            raise CursorTooOldError(reason, "get one from a Read that includes this partition")
        continuation = Continuation(cursor.topic_id, position.last_epoch)
        request = ConditionalBatch(batch, position.offset, continuation, self._known_partitions(topic) if by_key else 0)
        destination = _PartitionLeader(self._leaders, caller, topic, partition, position.offset)
        return self._rounds.submit(destination, request, len(batch), max_wait_s)


class _PartitionLeader(NamedTuple):
    """The leader of a partition as a `Destination`. It checks the caller's rights, so each caller has its own."""

    leaders: RpcEndpoint[ConditionalBatches, CommittedBatches]
    caller: Caller
    topic: str
    partition: int
    position: int
    """Only requests with equally long scans share their rounds, so that none waits for an older cursor."""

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
        sent = ConditionalBatches(
            self.caller, self.topic, self.partition, int(LEADER_SHARE * timeout_s * 1000), requests
        )
        return await self.leaders.call_target_once(sent, timeout_s)
