"""Publish: any node accepts records and makes the leader of their partition append them exactly once.

Each batch carries its request id (storage/producers/request_ids). So after a lost answer it can be sent again: to the
same leader, to the next one, and by the client to another node.
"""

from collections.abc import Awaitable, Sequence
from typing import NamedTuple

from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.messaging.publishing.publish_leader import PUBLISH, PublishBatches, PublishLeader
from ottla.cluster.messaging.publishing.rounds import (
    LEADER_SHARE,
    CommittedBatches,
    Outcome,
    PublishNotConfirmedError,
    PublishOrder,
    PublishRounds,
)
from ottla.cluster.peers.rpc import PeerRpc, RpcEndpoint
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import TOPIC
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.internal_topic_guard import check_not_internal
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.settings.log_settings import TopicSettings
from ottla.common.commands import command_line
from ottla.common.wording import counted
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import UnknownTopicError
from ottla.kraft.metadata.image import MetadataImage
from ottla.records.buffer import Buffer
from ottla.storage.errors import BatchTooLargeError
from ottla.storage.log_config import ABOVE_MAXIMUM_REMEDY, MAX_MESSAGE_BYTES


class Published(NamedTuple):
    """How many batches are committed, and the `Outcome` of the next one, if any."""

    committed: int
    error: OttlaError | None = None


class PublishService:
    """Sends records to the leader of their partition, and sends them again if that leader is replaced."""

    def __init__(
        self,
        leader: PublishLeader,
        metadata_view: MetadataView,
        peers: PeerRpc,
        authorizer: Authorizer,
        settings: TopicSettings,
        lease: BrokerLease,
    ) -> None:
        """`leader` handles the partitions that this node leads."""
        self.rounds = PublishRounds(leader.pace)
        self._settings = settings
        self._lease = lease
        self._leaders = peers.register(PUBLISH, leader)
        self._metadata_view = metadata_view
        self._authorizer = authorizer

    async def partitions(self, caller: Caller, topic: str, *, original: bool = False, chosen: int = 0) -> int:
        """Return the number of partitions of a topic that a client may publish to; with `original`, before it grew.

        `chosen` is the partition that the client has named. Afterwards, this node's clock may date the records. Raises
        InternalTopicError, AuthorizationError, UnknownTopicError, NotCaughtUpError, ClockNotComparedError.
        """
        check_not_internal(topic)
        self._authorizer.authorize(caller, "Publish", TOPIC, topic)
        await self._lease.until_clock_is_compared()
        topic_image = await self._metadata_view.find_topic(topic, chosen)
        return (original and topic_image.original_partitions) or len(topic_image.partitions)

    async def check_size(self, topic: str, batch: Buffer) -> None:
        """Raise BatchTooLargeError for a batch that exceeds the topic's limit, before it is sent to the leader."""
        if len(batch) <= self._max_message_bytes(topic):
            return
        # The limit may have just been raised.
        await self._metadata_view.catch_up()
        if len(batch) > (limit := self._max_message_bytes(topic)):
            size = len(batch)
            remedy = ABOVE_MAXIMUM_REMEDY
            if size <= MAX_MESSAGE_BYTES:
                command = command_line("ottla topics alter {} --config {}", topic, f"max.message.bytes={size}")
                remedy = f"send fewer at a time, or raise it with `{command}`"
            raise BatchTooLargeError(
                f"the records for one partition of {topic} take {size} bytes, and its max.message.bytes is {limit}: "
                f"{remedy}"
            )

    def check_writable(self, topic: str, partition: int) -> None:
        """Raise PublishNotConfirmedError if the metadata says that a partition accepts no records now."""
        image = self._metadata_view.image
        registration = image.partition(topic, partition)
        if registration is None or registration.leader < 0:
            raise PublishNotConfirmedError(f"{topic}-{partition} has no leader")
        required = min(self._settings.of(topic, image).min_insync_replicas, len(registration.replicas))
        if len(registration.isr) < required:
            raise PublishNotConfirmedError(
                f"{topic}-{partition} has {counted(len(registration.isr), 'in-sync replica')}, but "
                f"min.insync.replicas is {required}"
            )

    def _max_message_bytes(self, topic: str) -> int:
        return self._settings.of(topic, self._metadata_view.image).log.max_message_bytes

    async def publish(
        self, caller: Caller, topic: str, partition: int, batches: Sequence[bytes], max_wait_s: float
    ) -> Published:
        """Return when all batches are committed, when one is refused permanently, or when the time is over."""
        order = PublishOrder()
        try:
            outcomes = [self.submit(caller, topic, partition, batch, max_wait_s, order) for batch in batches]
            for count, outcome in enumerate(outcomes):
                if isinstance(result := await outcome, OttlaError):
                    return Published(count, result)
            return Published(len(batches))
        finally:
            order.stop_sending()

    def submit(
        self,
        caller: Caller,
        topic: str,
        partition: int,
        batch: bytes,
        max_wait_s: float,
        order: PublishOrder | None,
        topic_id: str = "",
        transactional_id: str | None = None,
    ) -> Outcome:
        """Begin to publish a batch, after the caller's earlier ones for this partition.

        With `topic_id`, a topic that has another id refuses it.
        """
        leader = _PartitionLeader(
            self._leaders, self._metadata_view, caller, topic, partition, transactional_id, topic_id
        )
        return self.rounds.submit(leader, batch, len(batch), max_wait_s, order)


class _PartitionLeader(NamedTuple):
    """The leader of a partition as a `Destination`. It checks the caller's rights, so each caller has its own."""

    leaders: RpcEndpoint[PublishBatches, CommittedBatches]
    metadata_view: MetadataView
    caller: Caller
    topic: str
    partition: int
    transactional_id: str | None
    topic_id: str

    @property
    def name(self) -> str:
        return f"{self.topic}-{self.partition}"

    @property
    def stops_at_refusal(self) -> bool:
        return True

    def leader_in(self, image: MetadataImage) -> int | None:
        registration = image.partition(self.topic, self.partition)
        return None if registration is None else registration.leader

    def attempt(self, batches: Sequence[bytes], orders: Sequence[int], timeout_s: float) -> Awaitable[CommittedBatches]:
        if (leader := self.leader_in(self.metadata_view.image)) is None:
            raise UnknownTopicError(f"{self.name} no longer exists")
        wait_ms = int(LEADER_SHARE * timeout_s * 1000)
        sent = PublishBatches(
            self.caller, self.topic, self.partition, wait_ms, batches, self.transactional_id, self.topic_id, orders
        )
        return self.leaders.call(leader, sent, timeout_s)
