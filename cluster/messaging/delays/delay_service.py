"""Accepts delayed records on any node and sends them to the leader that stores them until they are due."""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from ottla.cluster.clocks.cluster_clock import EarliestClock
from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.placement import partition_for
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.messaging.delays.delay_leader import DelayedBatch, DelayedBatches, DelayLeader, DelayTransaction
from ottla.cluster.messaging.delays.delivery_rules import DeliveryRules
from ottla.cluster.messaging.delays.due_record_sender import DueRecordSender
from ottla.cluster.messaging.delays.due_time import DueTime
from ottla.cluster.messaging.delays.earlier_appends import EarlierAppends
from ottla.cluster.messaging.delays.known_batches import FIND_BATCH, FindBatch, KnownBatches
from ottla.cluster.messaging.delays.partition_delivery import CONCURRENT_SENDS_MAX, DeliveryContext, log
from ottla.cluster.messaging.delays.records import DelayTarget
from ottla.cluster.messaging.delays.reused_ids import ReusedIds
from ottla.cluster.messaging.delays.summary import BatchSummary
from ottla.cluster.messaging.publishing.publish_service import PublishService
from ottla.cluster.messaging.publishing.rounds import (
    ATTEMPT_S,
    LEADER_SHARE,
    CommittedBatches,
    Outcome,
    PublishNotConfirmedError,
    PublishOrder,
    retriable_refusal,
)
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.internal_topic_creation import InternalTopic
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.common.concurrency import run_to_their_ends
from ottla.common.formats import LEVEL_9
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import Refusal, UnknownTopicError
from ottla.kraft.metadata.image import MetadataImage, TopicImage
from ottla.kraft.metadata.soft_state.broker_clocks import SKEW_MAX_MS
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from ottla.records.batch import parse_header
from ottla.records.errors import InvalidRecordError
from ottla.storage.errors import BatchTooLargeError
from ottla.storage.log_config import MAX_MESSAGE_BYTES
from ottla.storage.producers.request_ids import KEPT_MS

PARTITIONS = 12
"""The fixed number of partitions of `__delayed_records`, enough to share the work among the nodes."""
BATCH_BYTES_MAX = 4 << 20
"""The largest batch. Copying it into another one blocks the event loop for five milliseconds per megabyte."""
RETRY_S = 1.0
ID_CHECK_SHARE = 0.1
"""The part of an attempt's time in which the topic's leader must say whether an id was used before."""


STORE_DELAYED: RpcMethod[DelayedBatches, CommittedBatches] = RpcMethod(
    "StoreDelayed", DelayedBatches, CommittedBatches, TrafficClass.RECORDS
)
"""Sent to the leader of a partition of `__delayed_records`."""


class DelayedRequest(NamedTuple):
    """One request's records for a partition."""

    batch: bytes
    partitions: int
    """The topic's number of partitions, or 0 if the client chose this one."""
    due: DueTime
    summary: BatchSummary


def _partition_in(own_topic: TopicImage, target: DelayTarget) -> int:
    return partition_for(str(target), len(own_topic.partitions))


def _leader_in(image: MetadataImage, target: DelayTarget) -> int | None:
    """Return the node that stores a partition's delayed records, or None if the internal topic does not exist."""
    topic = image.topics_by_name.get(DELAYS_TOPIC)
    return None if topic is None else topic.partitions[_partition_in(topic, target)].leader


class _DelayLeaderLocator:
    """The node that stores the delayed records of a partition, as an `RpcTarget`. The internal topic must exist."""

    def __init__(self, admin: AdminService) -> None:
        self._admin = admin

    async def find(self, request: DelayedBatches | FindBatch) -> int:
        """Return the leader of the internal topic's partition, or -1 if there is none."""
        leader = _leader_in(self._admin.image, DelayTarget(request.topic, request.partition))
        assert leader is not None
        return leader

    def describe(self, request: DelayedBatches | FindBatch) -> str:
        """Name the target in a message."""
        return f"the leader of {DELAYS_TOPIC} for {request.topic}-{request.partition}"


class DelayService:
    """Accepts records that are due later, and runs this node's part in storing and delivering them."""

    def __init__(
        self,
        leader: DelayLeader,
        publish: PublishService,
        admin: AdminService,
        peers: PeerRpc,
        clock: EarliestClock,
        rules: DeliveryRules,
        partitions: ServedPartitions,
    ) -> None:
        """`leader` handles the partitions that this node leads."""
        self._leader = leader
        self._rounds = publish.rounds
        self._leaders = peers.register(STORE_DELAYED, leader, _DelayLeaderLocator(admin))
        self._known = peers.register(FIND_BATCH, KnownBatches(leader), _DelayLeaderLocator(admin))
        self._reused_ids = ReusedIds(partitions, admin, peers)
        self.clock = clock
        earlier, slots = EarlierAppends(partitions, admin, peers), asyncio.Semaphore(CONCURRENT_SENDS_MAX)
        self._sender = DueRecordSender(
            DeliveryContext(
                leader, publish, earlier, self._reused_ids, rules, admin, clock, slots, RateLimitedLogger(log)
            )
        )
        self._admin = admin
        self._rules = rules
        configs = {"max.message.bytes": str(MAX_MESSAGE_BYTES)}
        self._own_topic = InternalTopic(admin, DELAYS_TOPIC, PARTITIONS, configs)
        self._topic_needed = asyncio.Event()

    async def run_coordinators(self) -> None:
        """Store and deliver until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._leader.runtime.run_shards())
            tasks.create_task(self._sender.send_due_records())
            tasks.create_task(self._sender.drop_deleted_topics())
            tasks.create_task(self._create_topic())

    def roles_changed(self, image: MetadataImage) -> None:
        """Open and close shards after the replicas have taken the roles in an image."""
        self._leader.runtime.roles_changed(image)

    def lease_ended(self) -> None:
        """Close all shards."""
        self._leader.runtime.lease_ended()

    async def _create_topic(self) -> None:
        """Create the internal topic in the background, so that requests with short timeouts do not interrupt it."""
        while True:
            await self._topic_needed.wait()
            if DELAYS_TOPIC not in self._admin.image.topics_by_name:
                await self._own_topic.create()
            if DELAYS_TOPIC not in self._admin.image.topics_by_name:
                await asyncio.sleep(RETRY_S)
            self._topic_needed.clear()

    async def check(self, topic: str, batch: bytes, due: DueTime) -> None:
        """Raise the error with which the topic's leader would refuse the batch: when it is due, it is too late to
        report it. No other node authorizes the batch, so this also raises the error of `MetadataView.confirm_acls`.
        """
        await self._admin.confirm_acls()
        if due.delay_ms and (uncertain_ms := self.clock.uncertain_ms()):
            # From the earliest time it could end too soon, and from the latest one days too late.
            raise PublishNotConfirmedError(
                f"a delay cannot start while the hosts' clocks differ by {round(uncertain_ms / 1000)} s without a "
                "majority: set the wrong clock, start another host, or use deliver_at"
            )
        if len(batch) > BATCH_BYTES_MAX:
            raise BatchTooLargeError(
                f"a batch of {len(batch)} bytes cannot be delayed; the largest that can has {BATCH_BYTES_MAX}"
            )
        await self._rules.check_batch(topic, batch, due.wall_ms)

    async def was_delayed(self, target: DelayTarget, batch: bytes, due_ms: int) -> bool:
        """Return whether a batch whose time has passed repeats one that may be cancelled. Raises OttlaError."""
        is_recent = due_ms > self.clock.wall_ms() - KEPT_MS - SKEW_MAX_MS
        return is_recent and await self._is_known(target, batch, ATTEMPT_S)

    async def _is_known(self, target: DelayTarget, batch: bytes, timeout_s: float) -> bool:
        image = self._admin.image
        if image.metadata_level < LEVEL_9 or DELAYS_TOPIC not in image.topics_by_name:
            return False
        return await self._known.call_target(FindBatch(*target, parse_header(batch).producer_id), timeout_s)

    def own_topic(self) -> TopicImage:
        """Return `__delayed_records`. If it does not exist, begin to create it, and raise a retriable error."""
        if (topic := self._admin.image.topics_by_name.get(DELAYS_TOPIC)) is None:
            self._topic_needed.set()
            raise CoordinatorNotAvailableError(f"{DELAYS_TOPIC} is being created")
        return topic

    def log_of(self, target: DelayTarget) -> tuple[str, int]:
        """Return the partition that stores the delayed records of another. Raises as `own_topic` does."""
        return DELAYS_TOPIC, _partition_in(self.own_topic(), target)

    def submit(
        self,
        target: DelayTarget,
        request: DelayedRequest,
        max_wait_s: float,
        order: PublishOrder | None,
        transaction: DelayTransaction | None = None,
    ) -> Outcome:
        """Begin to store records, as in `PublishService.submit`. Their offset is -1."""
        destination = _DelayLog(self, target, transaction)
        return self._rounds.submit(destination, request, len(request.batch), max_wait_s, order)

    async def send(
        self,
        target: DelayTarget,
        requests: Sequence[DelayedRequest],
        orders: Sequence[int],
        timeout_s: float,
        transaction: DelayTransaction | None,
    ) -> CommittedBatches:
        """Send the requests once, as `Destination.attempt` does. Raises PeerGoneError, UnknownTopicError."""
        topic = self._admin.image.topics_by_name.get(target.topic)
        if topic is None:
            raise UnknownTopicError(f"there is no topic {target.topic!r} any more")
        if DELAYS_TOPIC not in self._admin.image.topics_by_name:
            self._topic_needed.set()
            return retriable_refusal(f"{DELAYS_TOPIC} is being created")
        # The batches of transactions have ids that no client can choose.
        settled = {} if transaction else await self._settle_used_ids(target, requests, orders)
        batches = [
            DelayedBatch(batch, count, due.wall_ms, due.delay_ms, summary)
            for index, (batch, count, due, summary) in enumerate(requests)
            if index not in settled
        ]
        results: list[int | Refusal] = []
        if batches:
            wait_ms = int(LEADER_SHARE * timeout_s * 1000)
            sent = DelayedBatches(target.topic, topic.topic_id, target.partition, wait_ms, batches, transaction)
            results += (await self._leaders.call_target_once(sent, timeout_s)).results
        for index, result in settled.items():
            if index <= len(results):
                results.insert(index, result)
        return CommittedBatches.of(results)

    async def _settle_used_ids(
        self, target: DelayTarget, requests: Sequence[DelayedRequest], orders: Sequence[int]
    ) -> dict[int, int | Refusal]:
        """Return the results of the requests that are not stored, by their indexes.

        A repeat of a delivered one succeeds. One whose id is in use is refused, and so are those after it in its order.
        """
        batches = [request.batch for request in requests]
        try:
            used = await self._reused_ids.find(target, batches, ID_CHECK_SHARE * ATTEMPT_S)
            # A batch that has lost a cancelled record differs from its own repeat. Its coordinator can tell.
            is_known = await run_to_their_ends(
                self._is_known(target, batches[index], ID_CHECK_SHARE * ATTEMPT_S) for index in used.reasons
            )
        except OttlaError:
            # Delayed records do not need their topic's leader yet. If their id is in use, they get another when due.
            return {}
        reasons = {index: why for (index, why), known in zip(used.reasons.items(), is_known, strict=True) if not known}
        delivered = set(used.delivered)
        settled: dict[int, int | Refusal] = {}
        by_order: dict[int, Refusal] = {}
        for index, order in enumerate(orders):
            if index in reasons:
                by_order.setdefault(order, Refusal.of(InvalidRecordError(reasons[index])))
            if order in by_order or index in delivered:
                settled[index] = by_order.get(order, -1)
        return settled


class _DelayLog(NamedTuple):
    """The log of a partition's delayed records as a `Destination`."""

    service: DelayService
    target: DelayTarget
    transaction: DelayTransaction | None
    """Each has its own rounds, so that no other batch waits for its coordinator."""

    @property
    def name(self) -> str:
        return f"{DELAYS_TOPIC} for {self.target.topic}-{self.target.partition}"

    @property
    def stops_at_refusal(self) -> bool:
        return False

    def leader_in(self, image: MetadataImage) -> int | None:
        return _leader_in(image, self.target)

    async def attempt(
        self, requests: Sequence[DelayedRequest], orders: Sequence[int], timeout_s: float
    ) -> CommittedBatches:
        return await self.service.send(self.target, requests, orders, timeout_s, self.transaction)
