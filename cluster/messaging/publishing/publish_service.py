"""Publish: any node accepts records and makes the leader of their partition append them exactly once.

Each batch carries its request id (storage/producers/request_ids). So after a lost answer it can be sent again: to the
same leader, to the next one, and by the client to another node.
"""

from collections.abc import Sequence
from time import perf_counter_ns
from typing import NamedTuple, Protocol

import msgspec

from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.failover.log_settings import TopicSettings
from ottla.cluster.messaging.publishing.grouped_appends import GroupedAppends
from ottla.cluster.messaging.publishing.repeated_requests import check_repeat
from ottla.cluster.peers.network import PeerGoneError, PeerRequestTooLargeError, TrafficClass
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
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import Refusal, UnknownTopicError
from ottla.records.buffer import Buffer
from ottla.storage.errors import BatchTooLargeError
from ottla.storage.log_config import MAX_MESSAGE_BYTES

ATTEMPT_S = 1.0
"""The timeout of one attempt: a leader that does not answer may have been replaced."""
SLOWEST_BYTES_S = 4 << 20
"""The slowest network between nodes, in bytes per second, for which the timeout of large batches suffices."""
RETRY_S = 0.02
OF_TIME_LEFT = 0.9
"""The leader's share of an attempt's timeout, so that it can still report what it waits for."""


class PublishNotConfirmedError(OttlaError):
    """No leader has confirmed the records in time. They may still be stored; repeat the same request to find out."""

    code = ErrorCode.LEADER_NOT_AVAILABLE
    retriable = True


class PublishBatches(msgspec.Struct, frozen=True, array_like=True):
    """The batches of several requests for one partition, in the order in which they are appended."""

    caller: Caller
    topic: str
    partition: int
    timeout_ms: int
    batches: Sequence[bytes]
    transactional_id: str | None = None


class CommittedBatches(msgspec.Struct, frozen=True, array_like=True):
    """The offsets of the first batches, and the refusal of the next one, or None if all were committed."""

    offsets: list[int]
    refusal: Refusal | None = None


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


class RepeatableSend(Protocol):
    """A request to a leader, which may be a different node on each attempt."""

    async def attempt(self, done: int, timeout_s: float) -> CommittedBatches:
        """Send all but the first `done` batches once."""
        ...


async def retry_until_committed(
    sending: RepeatableSend, name: str, max_wait_s: float, attempt_s: float = ATTEMPT_S
) -> Published:
    """Retry until everything is committed, something is refused permanently, or the time is over.

    name: the destination, for messages. attempt_s: the timeout of each attempt.
    """
    offsets: list[int] = []
    attempts = 0

    def unknown_outcome(reason: str) -> Published:
        text = f"{name} {reason}; the records may or may not be stored: send the same again, to any node"
        return Published(offsets, PublishNotConfirmedError(text))

    async def attempt(timeout_s: float) -> Published:
        nonlocal attempts
        attempts += 1
        committed = await sending.attempt(len(offsets), timeout_s)
        offsets.extend(committed.offsets)
        refusal = committed.refusal
        if refusal is None:
            return Published(offsets)
        if refusal.retriable:
            raise PublishNotConfirmedError(refusal.message)
        if attempts > 1:
            # The refusal would say that nothing was stored, but an earlier attempt may have stored it.
            return unknown_outcome(f"has not confirmed an attempt and has refused the next ({refusal.message})")
        return Published(offsets, refusal.to_error())

    try:
        return await retry_with_backoff(attempt, max_wait_s, attempt_s, max_pause_s=RETRY_S)
    except RetryTimeoutError as error:
        return unknown_outcome(f"has not confirmed {error}")


class PublishLeader:
    """Appends published records on the leader of their partition."""

    def __init__(self, produce: ProduceService, transactions: TransactionService) -> None:
        self._transactions = transactions
        self._produce = produce
        self._rounds = GroupedAppends()

    async def handle_rpc(self, sent: PublishBatches) -> CommittedBatches:
        """Append the batches, together with those of other requests, and wait for the commit."""
        received_ns = perf_counter_ns()
        if sent.transactional_id is not None:
            # Other requests must not wait for its verification.
            return await self._append(sent, received_ns, self._transactions.publish_transaction(sent.transactional_id))
        async with self._rounds.joined():
            return await self._append(sent, received_ns, None)

    async def _append(
        self, sent: PublishBatches, received_ns: int, transaction: ProducerTransaction | None
    ) -> CommittedBatches:
        """Append the batches one by one and stop at the first refusal: that batch is retried and must come first."""
        results: list[Produced] = []
        yield_budget = YieldBudget()
        for batch in sent.batches:
            part = (PublishedBatches(sent.topic, sent.partition, batch),)
            if self._produce.needs_steps(sent.caller, part, transaction):
                results += await self._produce.append_records_in_steps(
                    sent.caller, part, ACKS_ALL, transaction=transaction
                )
            else:
                results += self._produce.append_records(sent.caller, part, ACKS_ALL, transaction=transaction)
            latest = results[-1]
            if latest.duplicate:
                latest.error = await self._difference(sent.caller, part[0], latest.base_offset)
            if latest.error is not None:
                break
            await yield_budget.pause()
        await self._produce.wait_for_replicas(results, sent.timeout_ms / 1000, self._produce.traffic)
        self._produce.slow_requests.note_answered("Publish", sent.caller, results, received_ns, perf_counter_ns())
        offsets: list[int] = []
        for result in results:
            if result.error is not None:
                return CommittedBatches(offsets, Refusal.of(result.error))
            offsets.append(result.base_offset)
        return CommittedBatches(offsets)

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
        sending = _BatchesSend(self, caller, topic, partition, batches, transactional_id)
        attempt_s = ATTEMPT_S + sum(map(len, batches)) / SLOWEST_BYTES_S
        return await retry_until_committed(sending, f"{topic}-{partition}", max_wait_s, attempt_s)

    async def send(self, sent: PublishBatches, timeout_s: float) -> CommittedBatches:
        """Send the batches once, to the leader known here."""
        try:
            return await self._leaders.call_target_once(sent, timeout_s)
        except PeerGoneError as error:
            return retriable_refusal(str(error))
        except (UnknownTopicError, PeerRequestTooLargeError) as error:
            return CommittedBatches([], Refusal.of(error))


class _BatchesSend(NamedTuple):
    """Batches for one partition."""

    handler: PublishService
    caller: Caller
    topic: str
    partition: int
    batches: Sequence[bytes]
    transactional_id: str | None

    async def attempt(self, done: int, timeout_s: float) -> CommittedBatches:
        """Send the batches that are not committed yet."""
        timeout_ms = int(OF_TIME_LEFT * timeout_s * 1000)
        left = self.batches[done:]
        sent = PublishBatches(self.caller, self.topic, self.partition, timeout_ms, left, self.transactional_id)
        return await self.handler.send(sent, timeout_s)


def retriable_refusal(reason: str) -> CommittedBatches:
    """Return a refusal after which the same request may be sent again, whether or not it was stored."""
    return CommittedBatches([], Refusal.of(PublishNotConfirmedError(reason)))
