"""Opens readers: asks the leaders where each partition starts and where it ends now."""

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import NamedTuple

from ottla.cluster.event_loop.round_limiter import CALLBACKS_PER_ROUND, RoundLimiter
from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry
from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies
from ottla.cluster.messaging.consumers.log_continuity import Continuation, TopicRecreatedError
from ottla.cluster.messaging.consumers.partition_leader_client import GetOffsetRange, LeaderAnswer, ReadStart
from ottla.cluster.messaging.reading.cursor import Cursor, Position
from ottla.cluster.messaging.reading.record_waits import RecordWaits
from ottla.cluster.messaging.reading.topic_reader import TopicReader, check_partition_count
from ottla.cluster.peers.rpc import ATTEMPT_S
from ottla.cluster.services.offsets import OffsetQuery
from ottla.common.concurrency import run_to_their_ends
from ottla.kraft.metadata.errors import InvalidRequestError, UnknownTopicError
from ottla.kraft.metadata.image import MetadataImage, TopicImage

START_TIMEOUT_S = 10.0
"""The start of a call waits this long for a leader."""


class ReadOptions(NamedTuple):
    """What a client reads. A cursor overrides `offsets`, and these override `start`."""

    topic: str
    partitions: frozenset[int]
    """Empty for those of the cursor, or else for the whole topic."""
    start: OffsetQuery
    timestamp_ms: int
    offsets: Mapping[int, int]
    cursor: Cursor | None
    stops_at_end: bool


class ReadService:
    """Holds the readers of a node."""

    def __init__(self, dependencies: ConsumerDependencies, registry: ConsumerRegistry) -> None:
        self._node = dependencies
        self._registry = registry
        self._readers: dict[str, dict[TopicReader, None]] = {}
        self.waits = RecordWaits(dependencies, registry)
        self.steps = RoundLimiter()
        """A reader takes a slot for each step, because one record can wake thousands of them."""

    @asynccontextmanager
    async def open_reader(self, options: ReadOptions) -> AsyncIterator[TopicReader]:
        """Provide a reader whose positions the leaders have checked. Raises OttlaError."""
        self._registry.check_open()
        # With stale metadata, the reader could miss a new partition, or take its end offset from a replaced leader.
        await self._node.metadata_view.confirm_metadata(ATTEMPT_S)
        reader = await self._new_reader(options, self._node.metadata_view.image)
        readers = self._readers.setdefault(options.topic, {})
        readers[reader] = None
        try:
            yield reader
        finally:
            reader.close()
            del readers[reader]
            if not readers:
                del self._readers[options.topic]

    def metadata_changed(self, old: MetadataImage, new: MetadataImage) -> None:
        """Wake the readers of the topics that have changed."""
        for topic, readers in self._readers.items():
            if old.topics_by_name.get(topic) is not new.topics_by_name.get(topic):
                for reader in readers:
                    reader.changed.set()

    async def _new_reader(self, options: ReadOptions, image: MetadataImage) -> TopicReader:
        topic = image.topics_by_name.get(options.topic)
        if topic is None:
            name = options.topic[:250]
            raise UnknownTopicError(f"there is no topic {name!r}: `ottla topics create {name}` creates it")
        if options.cursor is not None and options.cursor.topic_id != topic.topic_id:
            raise TopicRecreatedError(topic.name)
        selection = _selection(options, topic)
        partitions = sorted(selection or topic.partitions)
        answers = await self._ask_leaders([_start_query(options, topic, index, image.offset) for index in partitions])
        positions = {index: Position(answer.start, answer.last_epoch) for index, answer in answers.items()}
        end_offsets = {index: answer.end for index, answer in answers.items()}
        cursor = Cursor(topic.topic_id, not selection, positions)
        return TopicReader(self._node, self.waits, topic, cursor, end_offsets, stops_at_end=options.stops_at_end)

    async def _ask_leaders(self, queries: Sequence[GetOffsetRange]) -> dict[int, LeaderAnswer]:
        answers: list[LeaderAnswer] = []
        for first in range(0, len(queries), CALLBACKS_PER_ROUND):
            await self.steps.acquire()
            answers += await run_to_their_ends(
                self._node.leaders.call(query, START_TIMEOUT_S)
                for query in queries[first : first + CALLBACKS_PER_ROUND]
            )
        return {query.partition: answer for query, answer in zip(queries, answers, strict=True)}


def _selection(options: ReadOptions, topic: TopicImage) -> frozenset[int]:
    """Return the selected partitions, or none for the whole topic. Raises InvalidRequestError, UnknownTopicError."""
    selection, cursor = options.partitions, options.cursor
    if cursor is not None and not cursor.is_whole_topic:
        if others := selection - cursor.positions.keys():
            raise InvalidRequestError(
                f"the cursor has no position for partition {min(others)}: read it in another call"
            )
        selection = selection or frozenset(cursor.positions)
    check_partition_count(topic.name, selection or topic.partitions)
    for index in sorted({*selection, *options.offsets}):
        if index not in topic.partitions:
            raise UnknownTopicError(
                f"{topic.name} has no partition {index}: use a number from 0 to {len(topic.partitions) - 1}"
            )
        if selection and index not in selection:
            raise InvalidRequestError(
                f"start_offsets has partition {index}, which is not selected: add it to partitions"
            )
    return selection


def _start_query(options: ReadOptions, topic: TopicImage, partition: int, metadata_offset: int) -> GetOffsetRange:
    offset, last_epoch = options.offsets.get(partition, options.start), -1
    if options.cursor is not None:
        # A partition that the cursor lacks was added later.
        offset, last_epoch = options.cursor.positions.get(partition, Position(0))
    start = ReadStart(offset, options.timestamp_ms, Continuation(topic.topic_id, last_epoch), metadata_offset)
    return GetOffsetRange(topic.name, partition, read_start=start)
