"""Schedules, cancels, lists and counts delayed records on any node, by asking their coordinators.

A named record belongs to the coordinator of its topic's id and its name, so that one step can replace it. Other delayed
records belong to that of their partition, which keeps them in order. Calls about a whole topic ask all coordinators.
"""

import asyncio
from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import NamedTuple
from uuid import UUID

from msgspec.structs import replace

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.placement import partition_for
from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.messaging.delays import schedule_messages as m
from ottla.cluster.messaging.delays.delay_service import DelayService
from ottla.cluster.messaging.delays.due_time import DueTime
from ottla.cluster.messaging.delays.listing import merge_pages, page_shares
from ottla.cluster.messaging.delays.records import (
    DelayKey,
    DelayTarget,
    DelayValue,
    NamedVersion,
    Outcome,
    Receipt,
    label_of,
)
from ottla.cluster.messaging.delays.schedule_leader import ScheduleLeader
from ottla.cluster.messaging.delays.scheduled_ids import RecordId, VersionId
from ottla.cluster.peers.rpc import PeerRpc
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.internal_topic_guard import check_not_internal
from ottla.cluster.services.metadata_view import MetadataView
from ottla.common import formats
from ottla.common.callbacks import Callbacks
from ottla.common.concurrency import run_to_their_ends
from ottla.common.wording import counted
from ottla.kraft.metadata.errors import UnknownTopicError
from ottla.kraft.metadata.required_level import require_level
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from ottla.storage.producers.request_ids import id_of


class NewVersion(NamedTuple):
    """The record of a Schedule call."""

    target: DelayTarget
    partitions: int
    batch: bytes
    key_bits: int
    due: DueTime
    named: NamedVersion


class TopicTotal(NamedTuple):
    """What waits for a topic at all coordinators."""

    by_partition: Counter[int]
    held: int
    held_because: str


class _ShardLocator:
    """The leader of a partition of `__delayed_records`, as an `RpcTarget`."""

    def __init__(self, delays: DelayService) -> None:
        self._delays = delays

    async def find(self, request: m.ScheduleRequest) -> int:
        """Return the leader, or -1 if there is none."""
        return self._delays.own_topic().partitions[request.shard].leader

    def describe(self, request: m.ScheduleRequest) -> str:
        """Name the target in a message."""
        return f"the leader of {DELAYS_TOPIC}-{request.shard}"


class ScheduleService:
    """All methods raise OttlaError. After a retriable one, a change may have taken effect."""

    def __init__(
        self, leader: ScheduleLeader, delays: DelayService, metadata_view: MetadataView, peers: PeerRpc, rng: Random
    ) -> None:
        self.on_audit_event: Callbacks[AuditEvent] = Callbacks()
        self._delays = delays
        self._metadata_view = metadata_view
        self._coordinators = peers.register(m.SCHEDULED, leader, _ShardLocator(delays))
        self._rng = rng

    def new_number(self) -> int:
        """Return a random number, for a version or for a request without an id."""
        return self._rng.getrandbits(64)

    async def schedule(self, caller: Caller, request_id: str, new: NewVersion, max_wait_s: float) -> Receipt:
        """Store a named record in place of the one that waits."""
        (topic, partition), partitions, batch, key_bits, due, named = new
        topic_id = await self._topic_to_change("Schedule", topic)
        value = DelayValue(due.wall_ms, topic_id, partitions, batch, key_bits=key_bits, named=named)
        label = label_of(topic_id, named.name)
        shard = partition_for(label, await self._shard_count(max_wait_s))
        store = m.StoreVersion(shard, self._request(caller, request_id, label), topic, partition, value, due.delay_ms)
        receipt = (await self._coordinators.call_target(store, max_wait_s)).receipt
        # Single timers are as many as records, and would crowd out all other events.
        if receipt.has_ended_schedule or (named.cron and receipt.outcome is not Outcome.UNCHANGED):
            times = f"{named.cron} {named.time_zone}" if named.cron else "once"
            self._audit(AuditKind.SCHEDULE_SET, caller, topic, f"{named.name}: {times}")
        return receipt

    async def cancel(
        self, caller: Caller, request_id: str, topic: str, what: str | VersionId | RecordId, max_wait_s: float
    ) -> Receipt:
        """Cancel a name, one version of it, or a record that was published with a delay."""
        topic_id = await self._topic_to_change("CancelScheduled", topic)
        shards, request = await self._shard_count(max_wait_s), self._request(caller, request_id, f"{topic_id} {what!r}")
        cancel: m.CancelName | m.CancelRecord
        if not isinstance(what, RecordId):
            number, name = (None, what) if isinstance(what, str) else what
            cancel = m.CancelName(partition_for(label := label_of(topic_id, name), shards), request, label, number)
        elif what.shard < shards:
            name = str(DelayKey(DelayTarget(topic, what.partition), what.request))
            cancel = m.CancelRecord(what.shard, request, topic_id, name, what.record)
        else:
            return Receipt()
        receipt = (await self._coordinators.call_target(cancel, max_wait_s)).receipt
        if receipt.has_ended_schedule or (receipt.cancelled and not isinstance(what, str)):
            self._audit(AuditKind.SCHEDULED_CANCELLED, caller, topic, str(what))
        return receipt

    async def cancel_all(self, caller: Caller, request_id: str, topic: str, max_wait_s: float) -> Receipt:
        """Cancel everything that waits for a topic."""
        topic_id = await self._topic_to_change("CancelScheduled", topic)
        request, loop = self._request(caller, request_id, str(topic_id)), asyncio.get_running_loop()
        deadline_s, receipts = loop.time() + max_wait_s, dict[int, Receipt]()

        async def cancel_at(shard: int) -> None:
            while shard not in receipts or receipts[shard].continues_below is not None:
                if (left_s := deadline_s - loop.time()) <= 0:
                    raise CoordinatorNotAvailableError(
                        f"not all records for {topic} are cancelled yet: repeat the call"
                    )
                reply = await self._coordinators.call_target(m.CancelTopic(shard, request, topic_id), left_s)
                receipts[shard] = reply.receipt

        try:
            await run_to_their_ends(map(cancel_at, range(await self._shard_count(max_wait_s))))
        finally:
            cancelled = sum(receipt.cancelled for receipt in receipts.values())
            self._audit(AuditKind.SCHEDULED_CANCELLED, caller, topic, f"all: {counted(cancelled, 'record')}")
        too_late = sum(receipt.too_late for receipt in receipts.values())
        outcome = Outcome.TOO_LATE if too_late else Outcome.CANCELLED if cancelled else Outcome.NOTHING_WAITS
        return Receipt(outcome=outcome, cancelled=cancelled, too_late=too_late)

    async def list_page(
        self,
        topic: str,
        key: bytes | None,
        name: str,
        after: m.ListPosition | None,
        max_records: int,
        max_wait_s: float,
    ) -> tuple[list[m.ListedRecord], m.ListPosition | None]:
        """Return the first records after a position, and where the next page begins if there may be one."""
        topic_id, shards = await self._topic_id(topic), await self._existing_shards()
        page = m.ListPage(0, topic_id, key, name and label_of(topic_id, name), after, max_records)
        if name or key is not None:
            asked = [partition_for(page.label, shards)] if name and shards else range(shards)
            sizes = dict.fromkeys(asked, max_records)
        else:
            replies = await self._ask_all([m.CountRecords(shard, [topic_id]) for shard in range(shards)], max_wait_s)
            waiting = [sum(sum(count.by_partition.values()) for count in reply.counts) for reply in replies]
            sizes = page_shares(waiting, max_records)
        pages = [replace(page, shard=shard, max_records=size) for shard, size in sizes.items()]
        return merge_pages(await self._ask_all(pages, max_wait_s), max_records)

    async def count(self, topics: Sequence[str], max_wait_s: float) -> dict[str, TopicTotal]:
        """Return what waits for some topics, or for all. Those without records, or unknown ones, are left out."""
        if not self._metadata_view.image.topics_by_name.keys() >= set(topics):
            await self._catch_up()
        known = self._metadata_view.image.topics_by_name
        topic_ids = [known[topic].topic_id for topic in topics if topic in known]
        if topics and not topic_ids:
            return {}
        queries = [m.CountRecords(shard, topic_ids) for shard in range(await self._existing_shards())]
        totals: dict[str, TopicTotal] = {}
        for reply in await self._ask_all(queries, max_wait_s):
            async for count in in_slices(reply.counts):
                if (topic := self._metadata_view.image.topic(count.topic_id)) is not None:
                    by_partition, held, reason = totals.get(topic.name) or (Counter[int](), 0, "")
                    by_partition.update(count.by_partition)
                    reason = count.held_because if count.held else reason
                    totals[topic.name] = TopicTotal(by_partition, held + count.held, reason)
        return totals

    async def _ask_all(self, queries: Sequence[m.ScheduleRequest], max_wait_s: float) -> list[m.ScheduleReply]:
        await self._metadata_view.confirm_acls()
        return await run_to_their_ends(self._coordinators.call_target(query, max_wait_s) for query in queries)

    def _request(self, caller: Caller, request_id: str, subject: str) -> int:
        """Return the key of a receipt. An id that is used for another subject gets no answer that is not its own."""
        request_id = request_id or str(self.new_number())
        return id_of(f"{len(caller.principal)} {caller.principal} {len(request_id)} {request_id} {subject}")

    async def _topic_to_change(self, method: str, topic: str) -> UUID:
        check_not_internal(topic)
        if self._metadata_view.image.metadata_level < formats.LEVEL_9:
            await self._catch_up()
        require_level(self._metadata_view.image.metadata_level, method)
        await self._metadata_view.confirm_acls()
        return await self._topic_id(topic)

    async def _topic_id(self, name: str) -> UUID:
        if name not in self._metadata_view.image.topics_by_name:
            await self._catch_up()
        if (topic := self._metadata_view.image.topics_by_name.get(name)) is None:
            raise UnknownTopicError(f"there is no topic {name!r}: `ottla topics list` shows all")
        return topic.topic_id

    async def _existing_shards(self) -> int:
        """Return the number of coordinators; 0 if no record was ever delayed."""
        if DELAYS_TOPIC not in self._metadata_view.image.topics_by_name:
            await self._catch_up()
        topic = self._metadata_view.image.topics_by_name.get(DELAYS_TOPIC)
        return 0 if topic is None else len(topic.partitions)

    async def _shard_count(self, max_wait_s: float) -> int:
        """Return the number of coordinators, after creating their topic if necessary."""

        async def attempt(_left_s: float) -> int:
            return len(self._delays.own_topic().partitions)

        try:
            return await retry_with_backoff(attempt, max_wait_s)
        except RetryTimeoutError as error:
            raise CoordinatorNotAvailableError(f"{DELAYS_TOPIC} was not created {error}") from None

    async def _catch_up(self) -> None:
        if not await self._metadata_view.catch_up():
            raise NotCaughtUpError("this node cannot reach a controller, so its metadata may be old: try another node")

    def _audit(self, kind: AuditKind, caller: Caller, topic: str, detail: str) -> None:
        self.on_audit_event.run(AuditEvent.of_caller(kind, caller, resource=f"topic:{topic}", detail=detail))
