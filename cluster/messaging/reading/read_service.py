"""Opens readers, and admits their starts in order.

A start costs 0.3 ms for each partition. If hundreds of them advanced together, all would finish after their clients had
given up. So only a few large starts run at a time, and the others wait in a queue. They leave it with an error while
their clients still have most of their time: otherwise only starts that are about to be cancelled would reach its head.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from itertools import batched
from weakref import WeakValueDictionary

from ottla.cluster.messaging.log_access.dependencies import ReadDependencies, Supervisor
from ottla.cluster.messaging.reading.cursor import PARTITIONS_MAX
from ottla.cluster.messaging.reading.read_options import ReadOptions
from ottla.cluster.messaging.reading.record_waits import RecordWaits
from ottla.cluster.messaging.reading.start_positions import PartitionStart, StartFinder
from ottla.cluster.messaging.reading.topic_reader import TopicReader
from ottla.cluster.peers.rpc import ATTEMPT_S
from ottla.common.commands import command_line
from ottla.common.concurrency import run_to_their_ends
from ottla.common.rounds import CALLBACKS_PER_ROUND, RoundLimiter
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import UnknownTopicError
from ottla.kraft.metadata.image import MetadataImage

START_TIMEOUT_S = 10.0
"""The start of a call waits this long for a leader."""
STARTING_PARTITIONS_MAX = 2 * PARTITIONS_MAX
"""The starts that advance together have this many partitions: two of the largest, or hundreds of small ones."""


class TooManyStartsError(OttlaError):
    """A reader has waited too long for the starts of other readers."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True
    retry_after_ms = 1000


class ReadService:
    """Holds the readers of a node."""

    def __init__(self, dependencies: ReadDependencies, supervisor: Supervisor) -> None:
        self._node = dependencies
        self._supervisor = supervisor
        self._readers: dict[str, dict[TopicReader, None]] = {}
        """By topic, in the order of their starts. No entry is empty."""
        self._start_slots = WeakValueDictionary[tuple[str, int], asyncio.Semaphore]()
        """By topic and number of partitions, so a leader that hangs holds up no reader of another topic."""
        self.waits = RecordWaits(dependencies, supervisor)
        self.steps = RoundLimiter()
        """A reader takes a slot for each step, because one record can wake thousands of them."""

    @property
    def open_readers(self) -> int:
        """The number of calls that have started and not ended."""
        return sum(map(len, self._readers.values()))

    @asynccontextmanager
    async def open_reader(self, options: ReadOptions, max_queue_s: float) -> AsyncIterator[TopicReader]:
        """Provide a reader whose positions the leaders have checked.

        Raises TooManyStartsError after `max_queue_s` in the queue, and other OttlaErrors.
        """
        self._supervisor.check_open()
        # With stale metadata, the reader could miss a new partition, or take its end offset from a replaced leader.
        await self._node.metadata_view.confirm_metadata(ATTEMPT_S)
        # The age of a cursor decides whether the reader may have missed a tombstone.
        await self._node.lease.until_clock_is_compared()
        reader = await self._new_reader(options, self._node.metadata_view.image, max_queue_s)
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

    async def _new_reader(self, options: ReadOptions, image: MetadataImage, max_queue_s: float) -> TopicReader:
        topic = image.topics_by_name.get(options.topic)
        if topic is None:
            name = options.topic[:250]
            raise UnknownTopicError(
                f"there is no topic {name!r}: `{command_line('ottla topics create {}', name)}` creates it"
            )
        coverage = options.coverage()
        selection, leaders = options.selection(topic), self._node.leaders
        began_ms = self._node.clock.wall_ms()
        once = StartFinder(leaders.call_once, options, topic.topic_id, image.offset, options.cursor_age_ms(began_ms))
        retrying = once._replace(ask_leader=partial(leaders.call, timeout_s=START_TIMEOUT_S))
        partitions = sorted(selection or topic.partitions)
        starts: dict[int, PartitionStart] = {}
        while missing := [index for index in partitions if index not in starts]:
            async with self._start_slot(topic.name, len(partitions), max_queue_s):
                failed = await self._try_partitions(once, missing, starts)
            if failed is not None:
                # The wait for a leader takes no slot.
                starts[failed] = await retrying.find_start(failed)
        starts = {index: starts[index] for index in partitions}
        return TopicReader(
            self._node,
            self.waits,
            options,
            topic,
            starts,
            coverage=coverage,
            reads_whole_topic=not selection,
            began_ms=began_ms,
        )

    @asynccontextmanager
    async def _start_slot(self, topic: str, partitions: int, max_queue_s: float) -> AsyncIterator[None]:
        slots = self._start_slots.setdefault(
            (topic, partitions), asyncio.Semaphore(STARTING_PARTITIONS_MAX // partitions)
        )
        try:
            async with asyncio.timeout(max_queue_s):
                await slots.acquire()
        except TimeoutError:
            raise TooManyStartsError(
                f"other readers of {topic} have been starting at this node for {max_queue_s:.3g} s: try again later"
            ) from None
        try:
            yield
        finally:
            slots.release()

    async def _try_partitions(
        self, finder: StartFinder, partitions: Sequence[int], starts: dict[int, PartitionStart]
    ) -> int | None:
        """Add to `starts`, until a partition must be tried again. Returns that partition."""

        async def try_partition(index: int) -> None:
            try:
                starts[index] = await finder.find_start(index)
            except OttlaError as error:
                if not error.retriable:
                    raise

        for indexes in batched(partitions, CALLBACKS_PER_ROUND, strict=False):
            await self.steps.acquire()
            await run_to_their_ends(map(try_partition, indexes))
            if failed := [index for index in indexes if index not in starts]:
                return failed[0]
        return None
