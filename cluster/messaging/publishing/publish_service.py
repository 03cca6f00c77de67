"""Publish: any node accepts records and makes the leader of their partition append them exactly once.

Each batch carries its request id (storage/producers/request_ids). So after a lost answer it can be sent again: to the
same leader, to the next one, and by the client to another node.
"""

from collections.abc import Sequence
from itertools import accumulate
from time import perf_counter_ns
from typing import NamedTuple

import msgspec

from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.failover.log_settings import TopicSettings
from ottla.cluster.messaging.publishing.grouped_appends import GroupedAppends
from ottla.cluster.messaging.publishing.repeated_requests import check_repeat
from ottla.cluster.messaging.publishing.rounds import (
    CommittedBatches,
    Destination,
    Outcome,
    PublishNotConfirmedError,
    PublishOrder,
    PublishRounds,
    retriable_refusal,
)
from ottla.cluster.peers.network import PeerGoneError, TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import TOPIC
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.internal_topics import check_not_internal
from ottla.cluster.services.leader_locator import PartitionLeaderLocator
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches, Produced, ProduceService, PublishedBatches
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.cluster.services.transactions import TransactionService
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import Refusal, UnknownTopicError
from ottla.kraft.metadata.image import MetadataImage
from ottla.records.batch import compression_and_count, parse_header
from ottla.records.buffer import Buffer
from ottla.storage.errors import BatchTooLargeError
from ottla.storage.log_config import MAX_MESSAGE_BYTES

OF_TIME_LEFT = 0.9
"""The leader's share of an attempt's timeout, so that it can still report what it waits for."""
JOINED_BYTES = 1 << 20
"""Batches up to this total size are joined for one write. Larger ones would gain less than the copy costs."""


class PublishBatches(msgspec.Struct, frozen=True, array_like=True):
    """The batches of several requests for one partition, in the order in which they are appended."""

    caller: Caller
    topic: str
    partition: int
    timeout_ms: int
    batches: Sequence[bytes]
    transactional_id: str | None = None


PUBLISH: RpcMethod[PublishBatches, CommittedBatches] = RpcMethod(
    "Publish", PublishBatches, CommittedBatches, TrafficClass.CLIENTS
)
"""Sent to the leader of a partition."""


class Published(NamedTuple):
    """The result of a publish request, as in `CommittedBatches`.

    If the error is retriable, the same request may be sent again, to any node.
    """

    offsets: list[int]
    error: OttlaError | None = None


class PublishLeader:
    """Appends published records on the leader of their partition."""

    def __init__(self, produce: ProduceService, transactions: TransactionService) -> None:
        self._transactions = transactions
        self._produce = produce
        self._groups = GroupedAppends()

    async def handle_rpc(self, sent: PublishBatches) -> CommittedBatches:
        """Append the batches up to the first that is refused, along with those of other nodes. Waits for the commit."""
        received_ns = perf_counter_ns()
        if sent.transactional_id is not None:
            # Other requests must not wait for its verification.
            return await self._commit(sent, received_ns)
        async with self._groups.joined():
            return await self._commit(sent, received_ns)

    async def _commit(self, sent: PublishBatches, received_ns: int) -> CommittedBatches:
        joined = await self._append(sent, b"".join(sent.batches)) if self._may_join(sent) else None
        if joined is not None and joined.error is None and not joined.duplicate:
            results = [joined]
        else:
            joined, results = None, await self._append_in_turn(sent)
        await self._produce.wait_for_replicas(results, sent.timeout_ms / 1000, self._produce.traffic)
        self._produce.slow_requests.note_answered("Publish", sent.caller, results, received_ns, perf_counter_ns())
        offsets: list[int] = []
        for result in results:
            if result.error is not None:
                return CommittedBatches(offsets, Refusal.of(result.error))
            offsets.append(result.base_offset)
        if joined is not None:
            counts = (compression_and_count(batch)[1] for batch in sent.batches[:-1])
            offsets = list(accumulate(counts, initial=joined.base_offset))
        return CommittedBatches(offsets)

    def _may_join(self, sent: PublishBatches) -> bool:
        """Return whether the batches are small and none is a repetition, so that one write can append them."""
        if len(sent.batches) < 2 or sent.transactional_id is not None or sum(map(len, sent.batches)) > JOINED_BYTES:
            return False
        try:
            partition = self._produce.partition(sent.caller, PartitionBatches(sent.topic, sent.partition, b""))
            partition.require_writable(acks_all=True)
            request_ids = {parse_header(batch).producer_id for batch in sent.batches}
        except OttlaError:
            # The first append reports it.
            return False
        return len(request_ids) == len(sent.batches) and not any(map(partition.log.has_request, request_ids))

    async def _append_in_turn(self, sent: PublishBatches) -> list[Produced]:
        """Append the batches one by one and stop at the first refusal: that batch is retried and must come first."""
        results: list[Produced] = []
        yield_budget, transaction = YieldBudget(), None
        if sent.transactional_id is not None:
            transaction = self._transactions.publish_transaction(sent.transactional_id)
        for batch in sent.batches:
            results.append(result := await self._append(sent, batch, transaction))
            if result.duplicate:
                repeated = PartitionBatches(sent.topic, sent.partition, batch)
                result.error = await self._difference(sent.caller, repeated, result.base_offset)
            if result.error is not None:
                break
            await yield_budget.pause()
        return results

    async def _append(
        self, sent: PublishBatches, batches: bytes, transaction: ProducerTransaction | None = None
    ) -> Produced:
        requests = (PublishedBatches(sent.topic, sent.partition, batches),)
        if self._produce.needs_steps(sent.caller, requests, transaction):
            steps = self._produce.append_records_in_steps(sent.caller, requests, ACKS_ALL, transaction=transaction)
            return (await steps)[0]
        return self._produce.append_records(sent.caller, requests, ACKS_ALL, transaction=transaction)[0]

    async def _difference(self, caller: Caller, sent: PartitionBatches, offset: int) -> OttlaError | None:
        try:
            await check_repeat(self._produce.partition(caller, sent), offset, bytes(sent.batches))
        except OttlaError as error:
            return error
        return None


class PublishService:
    """Sends records to the leader of their partition, and sends them again if that leader is replaced."""

    def __init__(
        self,
        node_id: int,
        leader: PublishLeader,
        admin: AdminService,
        peers: PeerRpc,
        authorizer: Authorizer,
        settings: TopicSettings,
    ) -> None:
        """leader: handles the partitions that this node leads."""
        self.rounds = PublishRounds()
        self._node_id = node_id
        self._settings = settings
        self._leaders = peers.register(PUBLISH, leader, PartitionLeaderLocator(admin))
        self._admin = admin
        self._authorizer = authorizer

    async def partitions(self, caller: Caller, topic: str) -> int:
        """Return the number of partitions of a topic that a client may publish to.

        Raises InternalTopicError, AuthorizationError, UnknownTopicError, NotCaughtUpError.
        """
        check_not_internal(topic)
        self._authorizer.authorize(caller, "Publish", TOPIC, topic)
        certain = await self._admin.look_for((topic,))
        found = self._admin.image.topics_by_name.get(topic)
        if found is not None:
            return len(found.partitions)
        if certain:
            raise UnknownTopicError(f"there is no topic {topic!r}: `ottla topics create {topic}` creates it")
        raise NotCaughtUpError(
            f"node {self._node_id} does not know topic {topic!r} and cannot reach a controller: try another node"
        )

    async def check_size(self, topic: str, batch: Buffer) -> None:
        """Raise BatchTooLargeError for a batch that exceeds the topic's limit, before it is sent to the leader."""
        if len(batch) <= self._max_message_bytes(topic):
            return
        # The limit may have just been raised.
        await self._admin.catch_up()
        if len(batch) > (limit := self._max_message_bytes(topic)):
            wanted = len(batch)
            way_out = "send fewer at a time"
            if wanted <= MAX_MESSAGE_BYTES:
                command = f"ottla topics alter {topic} --config max.message.bytes={wanted}"
                way_out += f", or raise it with `{command}`"
            raise BatchTooLargeError(
                f"the records for one partition of {topic} take {wanted} bytes, and its max.message.bytes is {limit}: "
                f"{way_out}"
            )

    def check_writable(self, topic: str, partition: int) -> None:
        """Raise PublishNotConfirmedError if the metadata says that a partition accepts no records now."""
        image = self._admin.image
        registration = image.partition(topic, partition)
        if registration is None or registration.leader < 0:
            raise PublishNotConfirmedError(f"{topic}-{partition} has no leader")
        required = min(self._settings.of(topic, image).min_insync_replicas, len(registration.replicas))
        if len(registration.isr) < required:
            raise PublishNotConfirmedError(
                f"{topic}-{partition} has {len(registration.isr)} in-sync replicas, min.insync.replicas is {required}"
            )

    def _max_message_bytes(self, topic: str) -> int:
        return self._settings.of(topic, self._admin.image).log.max_message_bytes

    async def publish(
        self,
        caller: Caller,
        topic: str,
        partition: int,
        batches: Sequence[bytes],
        max_wait_s: float,
        transactional_id: str | None = None,
    ) -> Published:
        """Return when all batches are committed, when one is refused permanently, or when the time is over."""
        destination, order = _PartitionLeader(self, caller, topic, partition, transactional_id), PublishOrder()
        offsets: list[int] = []
        try:
            for outcome in [self.rounds.submit(destination, batch, len(batch), max_wait_s, order) for batch in batches]:
                result = await outcome
                if isinstance(result, OttlaError):
                    return Published(offsets, result)
                offsets.append(result)
            return Published(offsets)
        finally:
            order.stop_sending()

    def submit(
        self, caller: Caller, topic: str, partition: int, batch: bytes, max_wait_s: float, order: PublishOrder | None
    ) -> Outcome:
        """Begin to publish a batch, after the caller's earlier ones for this partition."""
        return self.rounds.submit(
            _PartitionLeader(self, caller, topic, partition), batch, len(batch), max_wait_s, order
        )

    def abandon_old_leaders(self, old: MetadataImage, new: MetadataImage) -> None:
        """Send again to partitions whose leader has changed. One that hangs would hold them until the timeout."""

        def has_new_leader(destination: Destination) -> bool:
            if not isinstance(destination, _PartitionLeader):
                return False
            before, after = (image.partition(destination.topic, destination.partition) for image in (old, new))
            return before is not None and after is not None and before.leader != after.leader

        self.rounds.abandon_attempts(has_new_leader)

    async def send(self, sent: PublishBatches, timeout_s: float) -> CommittedBatches:
        """Send the batches once, to the leader known here. Raises UnknownTopicError, PeerRequestTooLargeError."""
        try:
            return await self._leaders.call_target_once(sent, timeout_s)
        except PeerGoneError as error:
            return retriable_refusal(str(error))


class _PartitionLeader(NamedTuple):
    """The leader of a partition as a `Destination`. It checks the caller's rights, so each caller has its own."""

    service: PublishService
    caller: Caller
    topic: str
    partition: int
    transactional_id: str | None = None

    @property
    def name(self) -> str:
        return f"{self.topic}-{self.partition}"

    @property
    def stops_at_refusal(self) -> bool:
        return True

    async def attempt(self, batches: Sequence[bytes], timeout_s: float) -> CommittedBatches:
        timeout_ms = int(OF_TIME_LEFT * timeout_s * 1000)
        sent = PublishBatches(self.caller, self.topic, self.partition, timeout_ms, batches, self.transactional_id)
        return await self.service.send(sent, timeout_s)
