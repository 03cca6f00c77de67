"""Sends conditional publishes from any node to the leaders, in the same rounds and with the same retries as Publish."""

from collections.abc import Sequence
from typing import NamedTuple

from ottla.cluster.messaging.conditional.conditional_leader import (
    PUBLISH_CONDITIONAL,
    ConditionalBatch,
    ConditionalBatches,
    ConditionalLeader,
)
from ottla.cluster.messaging.conditional.key_scan import CursorTooOldError
from ottla.cluster.messaging.consumers.log_continuity import Continuation
from ottla.cluster.messaging.publishing.rounds import LEADER_SHARE, CommittedBatches, Outcome, PublishRounds
from ottla.cluster.messaging.reading.cursor import Cursor
from ottla.cluster.peers.rpc import PeerRpc, RpcEndpoint
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.leader_locator import PartitionLeaderLocator
from ottla.kraft.metadata.image import MetadataImage


class ConditionalPublishService:
    """Lets the leader of a partition decide each conditional publish."""

    def __init__(
        self, leader: ConditionalLeader, rounds: PublishRounds, peers: PeerRpc, locator: PartitionLeaderLocator
    ) -> None:
        """`leader` handles the partitions that this node leads."""
        self._rounds = rounds
        self._leaders = peers.register(PUBLISH_CONDITIONAL, leader, locator)

    def submit(
        self, caller: Caller, topic: str, partition: int, batch: bytes, cursor: Cursor, max_wait_s: float
    ) -> Outcome:
        """Begin to publish a batch unless its keys were written since the cursor. Raises CursorTooOldError."""
        position = cursor.positions.get(partition)
        if position is None:
            reason = f"the cursor has no position for {topic}-{partition}, to which the keys belong"
            raise CursorTooOldError(reason, "get one from a Read that includes this partition")
        request = ConditionalBatch(batch, position.offset, Continuation(cursor.topic_id, position.last_epoch))
        destination = _PartitionLeader(self._leaders, caller, topic, partition)
        return self._rounds.submit(destination, request, len(batch), max_wait_s)


class _PartitionLeader(NamedTuple):
    """The leader of a partition as a `Destination`. It checks the caller's rights, so each caller has its own."""

    leaders: RpcEndpoint[ConditionalBatches, CommittedBatches]
    caller: Caller
    topic: str
    partition: int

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
