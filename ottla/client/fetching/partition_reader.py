"""Fetches partitions from their current leaders, and buffers the records.

An offset means something only in one topic, and a topic that is deleted and created again is another one. So each
position has its topic's id, which goes with every fetch and commit. Nodes refuse another id. The position then stands
still until a poll replaces it: a group revokes the partition and assigns the new one, and `move_to_new_topics` does the
same without a group. Until then, all offsets that the program knows, seeks or commits belong to the old topic.
"""

import asyncio
import logging
import math
import random
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from typing import Literal

import grpc.aio

from ottla.client.background import Background
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import (
    DENIALS,
    AuthenticationError,
    BrokerError,
    ClaimCheckError,
    ClientError,
    NoBrokerError,
    NoOffsetError,
    UnreadableRecordsError,
)
from ottla.client.fetching.chunk import Chunk, ReadPosition
from ottla.client.fetching.fetch_link import FetchLink
from ottla.client.fetching.uncommitted_records import UncommittedRecords
from ottla.client.fetching.value_download import ValueDownload
from ottla.client.offsets import IsolationLevel, OffsetSpec, find_offsets
from ottla.client.records import ConsumerRecord, OffsetAndMetadata, TopicPartition
from ottla.common.backoff import Backoff
from ottla.common.wording import counted
from ottla.errors import ErrorCode
from ottla.records.placeholders import decode_with_placeholders
from ottla.records.record import Record
from ottla.records.stream import decode_batches
from ottla.retries.outage import Outage
from ottla.v1 import log_pb2 as pb

log = logging.getLogger("ottla")

REFRESH_PAUSE_S = 0.03
REFRESH_PAUSE_MAX_S = 0.3
SILENCE_S = 0.5
"""After this time without records from a leader, check whether it still leads, and repeat that as often."""
IDLE_S, IDLE_CHECK_S = 5.0, 1.0
"""After the first time without records, check only at the second interval: a cluster may have many idle consumers."""
MISSING_S = 2.0
"""After this time, an assigned partition that does not exist is reported."""

Reset = Literal["earliest", "latest", "error"]
Start = Literal["earliest", "latest", "committed"] | int
Committed = Callable[[Mapping[TopicPartition, str]], Awaitable[Mapping[TopicPartition, OffsetAndMetadata | None]]]
"""Gets partitions with their topic ids. The result leaves out those that must be looked up again."""


PartitionRecords = tuple[TopicPartition, Sequence[Record]]

_new = tuple.__new__
"""Makes a named tuple in a third of the time."""


class PartitionReader:
    """Fetches the assigned partitions, and sets `arrived` when there are records or errors.

    Args:
        committed: Looks up a group's offsets; None without a group.
        values: Downloads large values; None returns claim checks as they are.
    """

    def __init__(
        self,
        view: ClusterView,
        background: Background,
        *,
        reset: Reset,
        max_buffer_bytes: int,
        rng: random.Random,
        committed: Committed | None,
        isolation_level: IsolationLevel = "read_committed",
        values: ValueStore | None = None,
    ) -> None:
        self._view = view
        self._background = background
        self._reset = reset
        self._max_buffer_bytes = max_buffer_bytes
        self._rng = rng
        self._committed = committed
        self.isolation_level: IsolationLevel = isolation_level
        self.returns_placeholders = False
        self.uncommitted = UncommittedRecords()
        self._links: dict[int, FetchLink] = {}
        self._chunks: deque[Chunk] = deque()
        self._taking = threading.Lock()
        """Guards the chunks and `uncommitted`, because the blocking consumer iterates in the program's thread."""
        self._subscriptions = 0
        self._topics_checked = 0
        """The view's `topics_learned` at the last search for new ids."""
        self._storage_outage = Outage("records cannot be read")
        self._needs_subscription = asyncio.Event()
        self.positions: dict[TopicPartition, ReadPosition] = {}
        self.arrived = asyncio.Event()
        self._download = None if values is None else ValueDownload(values, background, self.arrived)
        self._errors: dict[TopicPartition | None, Exception] = {}
        """The pending errors: one about the position in each partition, and one about anything else."""
        self.last_error: Exception | None = None

    def assign(self, partitions: Sequence[TopicPartition], start: Start, topic_ids: Mapping[str, str] = {}) -> None:
        """Fetch these partitions, and no others. New ones start at `start`, in the topics with these ids if given."""
        for gone in sorted(set(self.positions) - set(partitions)):
            self._unsubscribe(gone, self.positions.pop(gone))
            self._errors.pop(gone, None)
            self.uncommitted.note_unassigned(gone)
        for topic_partition in partitions:
            if topic_partition not in self.positions:
                self.positions[topic_partition] = self._read_position(start, topic_ids.get(topic_partition.topic, ""))
        self._needs_subscription.set()

    def seek(self, topic_partition: TopicPartition, start: Start) -> None:
        """Continue a partition at another position."""
        self._replace(topic_partition, self._read_position(start, self.assigned(topic_partition).topic_id))
        self.uncommitted.is_rewound = False

    def put_back(self, topic_partition: TopicPartition, offset: int, records: Sequence[Record]) -> None:
        """Return the records from an offset on again, unless the position is before it already.

        Args:
            records: The partition's latest records. Without them, the whole buffer is fetched again.
        """
        position = self.assigned(topic_partition)
        if position.next_offset <= offset:
            return
        with self._taking:
            self.uncommitted.note_put_back(topic_partition, offset)
            if records and (link := position.link) is not None:
                chunk = Chunk(topic_partition, link, position.subscription_id, 0, iter(records), position.next_offset)
                self._chunks.appendleft(chunk)
                position.next_offset = offset
            else:
                self._replace(topic_partition, self._read_position(offset, position.topic_id))

    def _replace(self, topic_partition: TopicPartition, new: ReadPosition) -> None:
        position = self.positions[topic_partition]
        self._unsubscribe(topic_partition, position)
        self._errors.pop(topic_partition, None)
        new.paused = position.paused
        self.positions[topic_partition] = new
        self._needs_subscription.set()

    def move_to_new_topics(self) -> None:
        """Read the topics that were created again like new ones."""
        if self._topics_checked == self._view.topics_learned:
            return
        self._topics_checked = self._view.topics_learned
        outdated = [each for each, position in self.positions.items() if self._has_other_id(each.topic, position)]
        for topic in dict.fromkeys(topic for topic, _ in outdated):
            log.warning("%s was deleted and created again: the consumer reads it like a new topic", topic)
        for topic_partition in outdated:
            former, new = self.positions[topic_partition], ReadPosition(-1)
            self._replace(topic_partition, new)
            self.uncommitted.offsets.pop(topic_partition, None)
            if former.next_offset < 0 and former.spec is not None:
                new.spec = former.spec
            elif self._committed is not None:
                new.committed = True
            else:
                self._start_without_offset(
                    topic_partition, new, "the topic was deleted and created again, so there is no position"
                )

    def _has_other_id(self, topic: str, position: ReadPosition) -> bool:
        return bool(position.topic_id) and self._view.topic_id(topic) not in ("", position.topic_id)

    def _is_known(self, topic_partition: TopicPartition, position: ReadPosition) -> bool:
        """Return whether the view describes the position's partition. A new position gets its topic id here."""
        topic = topic_partition.topic
        if (absence := self._view.absence(*topic_partition)) is not None:
            self._report_absence(topic_partition, position, absence)
            return False
        if getattr(self._errors.get(topic_partition), "code", None) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            del self._errors[topic_partition]
        position.topic_id = position.topic_id or self._view.topic_id(topic)
        position.missing_since_s = None
        return topic in self._view.topics and not self._has_other_id(topic, position)

    def _report_absence(self, topic_partition: TopicPartition, position: ReadPosition, error: ClientError) -> None:
        """Raise for what is probably a wrong name. A topic that was deleted may return, so the consumer waits."""
        self.last_error, now_s = error, asyncio.get_running_loop().time()
        if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            if not error.retriable:
                self.fail(error)
        elif not position.topic_id and position.next_offset < 0:
            self.fail(error, topic_partition)
        elif position.missing_since_s is None:
            position.missing_since_s = now_s
        elif now_s > position.missing_since_s + MISSING_S:
            position.missing_since_s = math.inf
            log.warning("the consumer waits for %s-%d: %s", *topic_partition, error)

    def rewind(self, *, to_committed: bool = False) -> None:
        """Return the uncommitted records again.

        Args:
            to_committed: Ask the group, because they may be committed by now.
        """
        former, self.uncommitted = self.uncommitted, UncommittedRecords()
        for topic_partition, offsets in former.offsets.items():
            self.seek(topic_partition, "committed" if to_committed else offsets.start)
        self.uncommitted.is_rewound = bool(former.offsets or former.lost_partition or former.is_rewound)

    def pause(self, topic_partition: TopicPartition) -> None:
        """Return no records of a partition. Received ones stay until other partitions need their memory."""
        self.assigned(topic_partition).paused = True
        self.arrived.set()

    def resume(self, topic_partition: TopicPartition) -> None:
        """Return records of the partition again."""
        self.assigned(topic_partition).paused = False
        self.arrived.set()
        self._needs_subscription.set()

    def assigned(self, topic_partition: TopicPartition) -> ReadPosition:
        """Return the position of an assigned partition. Raises ClientError for others."""
        position = self.positions.get(topic_partition)
        if position is None:
            raise ClientError(
                f"{topic_partition.topic}-{topic_partition.partition} is not assigned to this consumer; call assign "
                "or subscribe first"
            )
        return position

    def take_records(self, max_records: int) -> list[ConsumerRecord]:
        """Return received records, in order within each partition."""
        consumer_records: list[ConsumerRecord] = []
        for (topic, partition), records in self.take_partitions(max_records):
            topic_id = self.positions[TopicPartition(topic, partition)].topic_id
            consumer_records += [_new(ConsumerRecord, (topic, partition, *record, topic_id)) for record in records]
        return consumer_records

    def records_from(self, first: ConsumerRecord) -> Iterator[ConsumerRecord]:
        """Yield a record that was just taken. Then take its successors one by one, as long as that needs nothing from
        the event loop. Any thread may iterate.
        """
        yield first
        topic, partition, topic_id = first.topic, first.partition, first.topic_id
        with self._taking:
            if not self._chunks or (chunk := self._chunks[0]).topic_partition != (topic, partition):
                return
        position = self.positions.get(chunk.topic_partition)
        while position is not None and position.subscription_id == chunk.subscription_id and not position.paused:
            with self._taking:
                records = self._take(chunk, position, 1)
            if not records:
                return
            yield _new(ConsumerRecord, (topic, partition, *records[0], topic_id))

    def take_partitions(self, max_records: int) -> list[PartitionRecords]:
        """Return received records, in order within each partition. A partition may occur several times."""
        by_partition: list[PartitionRecords] = []
        left = max_records
        self.uncommitted.is_rewound = False
        paused: list[Chunk] = []
        with self._taking:
            while self._chunks and left > 0:
                chunk = self._chunks[0]
                position = self.positions.get(chunk.topic_partition)
                if position is None or position.subscription_id != chunk.subscription_id:
                    self._consumed(self._chunks.popleft())
                    continue
                if position.paused:
                    paused.append(self._chunks.popleft())
                    continue
                if records := self._take_with_values(chunk, position, left):
                    left -= len(records)
                    by_partition.append((chunk.topic_partition, records))
                if position.subscription_id != chunk.subscription_id:
                    continue
                if chunk.decoded:
                    # There are enough records, or the next one waits for its value.
                    break
                if (damage := chunk.damage) is not None:
                    offsets = range(damage.first_offset, damage.next_offset)
                    self._unreadable(chunk.topic_partition, position, offsets, damage)
                self._consumed(self._chunks.popleft())
            if paused:
                self._keep_paused(paused)
        return by_partition

    def note_committed(self, topic_partition: TopicPartition, topic_id: str, offset: int) -> None:
        """Remember that the group has this offset."""
        if (position := self.positions.get(topic_partition)) is not None and topic_id in ("", position.topic_id):
            with self._taking:
                self.uncommitted.note_committed(topic_partition, offset)

    def _take(self, chunk: Chunk, position: ReadPosition, max_records: int) -> list[Record]:
        if records := chunk.take(position, max_records):
            self.uncommitted.note_returned(chunk.topic_partition, records[0].offset, records[-1].offset)
        return records

    def _take_with_values(self, chunk: Chunk, position: ReadPosition, max_records: int) -> list[Record]:
        records = self._take(chunk, position, max_records)
        while chunk.decoded and len(records) < max_records:
            offset = position.next_offset = chunk.decoded[0].offset
            try:
                resolved = self._with_value(chunk.topic_partition.topic, chunk.decoded[0])
            except ClaimCheckError as error:
                self._unreadable(chunk.topic_partition, position, range(offset, offset + 1), error)
                break
            if resolved is None:
                break
            chunk.decoded, chunk.resolved_offset = (resolved,), offset
            records += self._take(chunk, position, max_records - len(records))
        return records

    def _with_value(self, topic: str, record: Record) -> Record | None:
        """Resolve a claim check; None while the record must wait. Raises ClaimCheckError."""
        result = record if self._download is None else self._download.take(topic, record)
        if not isinstance(result, ClaimCheckError):
            return result
        if not result.retriable:
            raise result
        self.last_error = result
        return None

    def _keep_paused(self, chunks: Sequence[Chunk]) -> None:
        """Queue the chunks of paused partitions again, so that a short pause does not fetch them twice (KAFKA-7548).

        The partitions of a broker share one buffer. If one of them waits for records, the paused ones are dropped.
        """
        supplied = {chunk.topic_partition for chunk in self._chunks}
        needed = {
            position.link
            for topic_partition, position in self.positions.items()
            if not position.paused and topic_partition not in supplied
        }
        for chunk in reversed(chunks):
            if chunk.link in needed:
                self._unsubscribe(chunk.topic_partition, self.positions[chunk.topic_partition])
                self._consumed(chunk)
            else:
                self._chunks.appendleft(chunk)

    def _unreadable(
        self, topic_partition: TopicPartition, position: ReadPosition, offsets: range, error: Exception
    ) -> None:
        """Report undecodable records. Other partitions continue; this one retries the same position until `seek`."""
        self._unsubscribe(topic_partition, position)
        self._needs_subscription.set()
        offset = max(offsets.start, position.next_offset)
        self.fail(UnreadableRecordsError(*topic_partition, offset, offsets.stop, str(error)), topic_partition)

    def raise_error(self) -> None:
        """Raise a pending error once."""
        if self._errors:
            raise self._errors.pop(next(iter(self._errors)))

    def fail(self, error: Exception, topic_partition: TopicPartition | None = None) -> None:
        """Let a poll raise this error. One about the position in `topic_partition` ends with that position."""
        self._errors[topic_partition] = error
        self.arrived.set()

    async def run_subscriptions(self) -> None:
        """Subscribe every partition without a stream at its current leader."""
        backoff = Backoff(REFRESH_PAUSE_S, REFRESH_PAUSE_MAX_S, growth=1.5, rng=self._rng)
        while True:
            await self._needs_subscription.wait()
            self._needs_subscription.clear()
            lost = [
                topic_partition
                for topic_partition, position in self.positions.items()
                if position.link is None and not position.paused
            ]
            if not lost:
                backoff.reset()
                continue
            try:
                await self._view.refresh(sorted({topic_partition.topic for topic_partition in lost}))
                await self._look_up(lost)
            except (NoBrokerError, AuthenticationError, grpc.aio.AioRpcError) as error:
                if isinstance(error, AuthenticationError):
                    self.fail(error)
                self.last_error = error
                self._needs_subscription.set()
            for topic_partition in lost:
                self._subscribe(topic_partition)
            await asyncio.sleep(backoff.next_s())

    async def watch_leaders(self) -> None:
        """Move the subscriptions of a hanging leader to its successor.

        Other leaders end a subscription when they are replaced. One that hangs is as silent as an idle one, and only
        the metadata of other nodes shows the difference. gRPC's pings would need up to nine seconds.
        """
        now_s, pause_s = asyncio.get_running_loop().time, SILENCE_S
        while True:
            await asyncio.sleep(pause_s)
            links = {position.link for position in self.positions.values() if position.link is not None}
            silences_s = [now_s() - link.heard_s for link in links]
            pause_s = IDLE_CHECK_S if min(silences_s, default=0) > IDLE_S else SILENCE_S
            if max(silences_s, default=0) < SILENCE_S or len(self._view.addresses) == 1:
                continue
            try:
                await self._view.refresh_if_changed()
            except (ClientError, grpc.aio.AioRpcError) as error:
                # The streams may still work. If they break, `run_subscriptions` reports the cause.
                log.debug("cannot check the leaders: %s", error)
            self._leave_former_leaders()

    def _leave_former_leaders(self) -> None:
        for topic_partition, position in self.positions.items():
            if position.link is not None and self._view.leader(*topic_partition).node_id not in (
                -1,
                position.link.node_id,
            ):
                self._unsubscribe(topic_partition, position)
                self._needs_subscription.set()

    @staticmethod
    def _read_position(start: Start, topic_id: str) -> ReadPosition:
        if isinstance(start, int):
            return ReadPosition(start, topic_id=topic_id)
        if start == "committed":
            return ReadPosition(-1, committed=True, topic_id=topic_id)
        return ReadPosition(-1, OffsetSpec(start), topic_id=topic_id)

    def _consumed(self, chunk: Chunk) -> None:
        chunk.link.give_back(chunk.size)

    def _fetched(self, link: FetchLink, update: pb.PartitionFetched, size: int) -> None:
        topic_partition = TopicPartition(update.topic, update.partition)
        position = self.positions.get(topic_partition)
        if position is None or position.subscription_id != update.subscription_id:
            link.give_back(size)
            return
        if update.HasField("error"):
            self._failed(topic_partition, position, BrokerError(update.error))
            return
        ends_at_stable = self.isolation_level == "read_committed"
        position.end_offset = update.last_stable_offset if ends_at_stable else update.high_watermark
        if size:
            if self.returns_placeholders:
                records = decode_with_placeholders(
                    update.batches, f"{topic_partition.topic}-{topic_partition.partition}"
                )
            else:
                records = decode_batches(update.batches)
            self._chunks.append(Chunk(topic_partition, link, update.subscription_id, size, records, update.next_offset))
            self.arrived.set()

    def _failed(self, topic_partition: TopicPartition, position: ReadPosition, error: BrokerError) -> None:
        position.end_subscription()
        if position.paused:
            # The subscription after `resume` gets the error again if it still applies.
            return
        if error.code == ErrorCode.OFFSET_OUT_OF_RANGE:
            if self._reset == "error":
                self.fail(error, topic_partition)
                return
            position.refused_offset = position.next_offset
            position.next_offset, position.spec = -1, OffsetSpec(self._reset)
        elif error.code == ErrorCode.UNKNOWN_TOPIC_ID:
            # Only the metadata tells whether the position is outdated, or this node is behind.
            self.last_error = error
        elif not error.retriable:
            self.fail(error)
        elif error.code == ErrorCode.KAFKA_STORAGE_ERROR:
            # A missing or damaged object is retried like an outage, but needs an operator.
            self.last_error = error
            reason = ClientError(
                f"offset {position.next_offset} of {topic_partition.topic}-{topic_partition.partition}: {error}"
            )
            self._storage_outage.on_failure(reason, asyncio.get_running_loop().time())
        self._view.learn(*topic_partition, error)
        self._needs_subscription.set()

    def _broken(self, link: FetchLink, error: Exception) -> None:
        self.last_error = error
        if self._links.get(link.node_id) is link:
            del self._links[link.node_id]
        for position in self.positions.values():
            if position.link is link:
                position.end_subscription()
        self._needs_subscription.set()

    def _unsubscribe(self, topic_partition: TopicPartition, position: ReadPosition) -> None:
        if position.link is not None:
            position.link.unsubscribe(*topic_partition)
            position.end_subscription()

    async def _look_up(self, lost: Iterable[TopicPartition]) -> None:
        unknown = {
            topic_partition: position
            for topic_partition in lost
            if (position := self.positions.get(topic_partition)) is not None
            and position.next_offset < 0
            and self._is_known(topic_partition, position)
        }
        try:
            await self._look_up_committed(
                {topic_partition: position for topic_partition, position in unknown.items() if position.committed}
            )
            queries: dict[tuple[str, int], OffsetSpec | int] = {
                topic_partition: position.spec
                for topic_partition, position in unknown.items()
                if position.next_offset < 0 and position.spec is not None and self._has_leader(topic_partition)
            }
            offsets = await find_offsets(self._view, queries, self.isolation_level) if queries else {}
        except (BrokerError, grpc.aio.AioRpcError) as error:
            if isinstance(error, BrokerError) and not error.retriable:
                self.fail(error)
            self.last_error = error
            self._needs_subscription.set()
            return
        for key, offset in offsets.items():
            position = unknown[TopicPartition(*key)]
            if position.next_offset < 0:
                position.next_offset = offset.offset
                if position.refused_offset >= 0:
                    _warn_of_reset(TopicPartition(*key), position.refused_offset, offset.offset)
            position.refused_offset = -1

    def _has_leader(self, topic_partition: TopicPartition) -> bool:
        """A lookup fails as a whole, so it must leave out the partitions that cannot answer."""
        if self._view.leader(*topic_partition).node_id >= 0:
            return True
        topic, partition = topic_partition
        self.last_error = NoBrokerError(f"{topic}-{partition} has no leader at the moment")
        return False

    async def _look_up_committed(self, unknown: Mapping[TopicPartition, ReadPosition]) -> None:
        if not unknown or self._committed is None:
            return
        topic_ids = {topic_partition: position.topic_id for topic_partition, position in unknown.items()}
        for topic_partition, committed in (await self._committed(topic_ids)).items():
            position = unknown[topic_partition]
            position.committed = False
            if committed is not None:
                position.next_offset = committed.offset
            else:
                self._start_without_offset(topic_partition, position, "the group has no committed offset")

    def _start_without_offset(self, topic_partition: TopicPartition, position: ReadPosition, reason: str) -> None:
        if self._reset != "error":
            position.spec = OffsetSpec(self._reset)
        elif self.positions.get(topic_partition) is position:
            self.fail(
                NoOffsetError(
                    f"{reason} for {topic_partition.topic}-{topic_partition.partition}, and "
                    "auto_offset_reset is 'error': call seek, or use 'earliest' or 'latest'"
                ),
                topic_partition,
            )

    def _subscribe(self, topic_partition: TopicPartition) -> None:
        position = self.positions.get(topic_partition)
        if position is None or position.link is not None or position.paused:
            return
        if position.next_offset < 0 and position.spec is None and not position.committed:
            # There is no start position; the next poll raises an error.
            return
        refusal = self._view.errors.get(topic_partition.topic)
        if refusal is not None and refusal.code in DENIALS:
            self.fail(refusal)
        if not self._is_known(topic_partition, position):
            self._needs_subscription.set()
            self.arrived.set()
            return
        leader = self._view.leader(*topic_partition)
        if leader.node_id < 0 or position.next_offset < 0 or leader.node_id not in self._view.addresses:
            self._needs_subscription.set()
            return
        link = self._links.get(leader.node_id)
        if link is None:
            link = FetchLink(
                node_id=leader.node_id,
                address=self._view.address_of(leader.node_id),
                channel=self._view.channel_to(leader.node_id),
                credit_bytes=self._max_buffer_bytes,
                fetched=self._fetched,
                broken=self._broken,
                isolation_level=self.isolation_level,
            )
            self._links[leader.node_id] = link
            self._background.spawn(link.run_fetch_stream())
        self._subscriptions += 1
        link.subscribe(*topic_partition, position.next_offset, leader.epoch, self._subscriptions, position.topic_id)
        position.link, position.subscription_id = link, self._subscriptions
        if self._chunks:
            # Paused partitions may fill the buffer of this broker. The next poll drops their records.
            self.arrived.set()


def _warn_of_reset(topic_partition: TopicPartition, refused: int, new: int) -> None:
    if new > refused:
        reason = f"a retention or a trim has deleted it, so up to {counted(new - refused, 'record')} will never be read"
    else:
        reason = "it is beyond the end of the log"
    log.warning("%s-%d continues at offset %d instead of %d: %s", *topic_partition, new, refused, reason)
