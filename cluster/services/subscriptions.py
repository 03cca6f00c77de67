"""Subscriptions to partitions that one client reads continuously."""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from ottla.cluster.replication.partition import Partition
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.fetch import FROM_LEADER, FetchClient, Fetched, FetchPosition, FetchService
from ottla.errors import OttlaError
from ottla.storage.disk_reads import read_without_blocking


class PartitionUpdate(NamedTuple):
    """New data of a partition. An error in the result ends the subscription."""

    position: FetchPosition
    """The position that was read."""
    result: Fetched
    next_position: FetchPosition


class _Cursor:
    """The reader's position in one partition, and the replica that notifies it of new records."""

    __slots__ = ("_on_change", "_partition", "request", "sent_high_watermark")

    def __init__(self, request: FetchPosition, on_change: Callable[[], None]) -> None:
        self.request = request
        self.sent_high_watermark = -1
        self._on_change = on_change
        self._partition: Partition | None = None

    def listen_to(self, partition: Partition | None) -> None:
        """Register with this replica and no other."""
        if partition is self._partition:
            return
        if self._partition is not None:
            self._partition.on_commit.discard(self._on_change)
        if partition is not None:
            partition.on_commit.add(self._on_change)
        self._partition = partition


def _do_nothing() -> None:
    pass


class FetchSubscriptions:
    """The partitions that one stream reads, with its position in each.

    `wake` is called when there may be something to `take_update`.
    """

    def __init__(self, caller: Caller, handler: FetchService, wake: Callable[[], None]) -> None:
        self._caller = caller
        self._service = handler
        self._wake = wake
        self._cursors: dict[tuple[str, int], _Cursor] = {}
        self._ready: dict[tuple[str, int], None] = {}
        self.over = False
        """Whether all subscriptions have ended with errors and there are no new ones."""

    @property
    def count(self) -> int:
        """Return the number of subscriptions."""
        return len(self._cursors)

    @property
    def ready(self) -> int:
        """Return how many partitions may have new data."""
        return len(self._ready)

    def add(self, request: FetchPosition) -> None:
        """Begin to read a partition, or continue at another offset. The first `take_update` returns any error."""
        key = (request.topic, request.partition)
        self.drop(*key)
        self.over = False

        def on_change() -> None:
            self._ready[key] = None
            self._wake()

        cursor = self._cursors[key] = _Cursor(request, on_change)
        self._listen(cursor)
        on_change()

    def _listen(self, cursor: _Cursor) -> None:
        request = cursor.request
        try:
            cursor.listen_to(self._service.partition(self._caller, request.topic, request.partition))
        except OttlaError:
            # The next read returns the error.
            cursor.listen_to(None)

    def drop(self, topic: str, partition: int) -> None:
        """Stop reading a partition. Unknown partitions are ignored."""
        self._ready.pop((topic, partition), None)
        cursor = self._cursors.pop((topic, partition), None)
        if cursor is not None:
            cursor.listen_to(None)

    def end_subscriptions(self) -> None:
        """End all subscriptions and drop the callback, so that its owner is freed without a garbage collection."""
        for key in tuple(self._cursors):
            self.drop(*key)
        self._wake = _do_nothing

    async def take_update(self, max_bytes: int, reader: FetchClient = FROM_LEADER) -> PartitionUpdate | None:
        """Return the data of the next ready partition, at least one batch; None if there is nothing new."""
        key = next(iter(self._ready))
        del self._ready[key]
        cursor = self._cursors[key]
        position = cursor.request
        # The first registration may have failed for lack of a lease, and the replica may have been replaced since.
        self._listen(cursor)
        read = partial(self._service.read, self._caller, position, max_bytes, reader=reader)
        result = await read_without_blocking(read)
        if self._service.is_beyond_end(position, result):
            await self._service.confirm_leaders()
            result = await read_without_blocking(read)
        if self._cursors.get(key) is not cursor or result.pending is not None:
            return None
        if result.error is not None:
            self._end(*key)
        elif len(result.batches):
            cursor.request = position._replace(offset=result.next_offset)
            self._ready[key] = None
        elif result.high_watermark == cursor.sent_high_watermark:
            return None
        cursor.sent_high_watermark = result.high_watermark
        return PartitionUpdate(position, result, cursor.request)

    def continue_at(self, update: PartitionUpdate, offset: int) -> None:
        """Continue at `offset`: only the records before it were sent. If there were none, read the partition next."""
        key = (update.position.topic, update.position.partition)
        cursor = self._cursors.get(key)
        # The reader may have moved to another offset since.
        if cursor is not None and cursor.request is update.next_position:
            cursor.request = update.next_position._replace(offset=offset)
            if offset == update.position.offset:
                self._ready = {key: None} | self._ready

    def end(self, update: PartitionUpdate) -> None:
        """End a subscription after its reader was told that it cannot continue."""
        key = (update.position.topic, update.position.partition)
        cursor = self._cursors.get(key)
        if cursor is not None and cursor.request is update.next_position:
            self._end(*key)

    def _end(self, topic: str, partition: int) -> None:
        self.drop(topic, partition)
        self.over = not self._cursors
