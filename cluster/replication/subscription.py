"""The leader's state of each partition that a follower replicates over one stream.

A subscription has two independent states. `SendState` says when the session next looks at it:

    IDLE -> DELAYED -> READY -> IDLE        IDLE -> READY        any -> CLOSED

`ReadState` says where its next batches come from:

    FROM_MEMORY -> AWAITING_DISK -> LOADED -> FROM_MEMORY        AWAITING_DISK -> FROM_MEMORY

Only `Subscriptions` changes either. Its queues give the order in which the subscriptions of a state are served.
"""

import asyncio
from collections.abc import Callable
from enum import Enum, auto

import msgspec

from ottla.cluster.replication.partition import LogRead, Partition, TopicIdPartition
from ottla.errors import OttlaError


class SendState(Enum):
    """When the session next looks at a subscription."""

    IDLE = auto()
    """After the next event: an append, a commit, a grant, new quota, or the end of a disk read."""
    DELAYED = auto()
    """Soon. Only the high watermark or the log start has changed, which the next records may carry."""
    READY = auto()
    """For the next frame that the window allows."""
    CLOSED = auto()
    """Never: the subscription has ended."""


class ReadState(Enum):
    """Where the next batches of a subscription come from."""

    FROM_MEMORY = auto()
    """From the last append, or from the page cache."""
    AWAITING_DISK = auto()
    """From a thread, which reads for one subscription at a time."""
    LOADED = auto()
    """From `disk_result`. No other subscription reads from the disk until it is sent, which bounds the memory."""


class Subscription(msgspec.Struct, eq=False, kw_only=True):
    """One partition that a follower replicates in one leader epoch."""

    number: int
    partition: Partition
    leader_epoch: int
    next_offset: int
    """The first offset that was not sent yet."""
    granted: int
    """The bytes that the follower still accepts to catch up; negative without a limit."""
    waits_for_room: bool
    """The follower's disk is full, so it accepts no records."""
    purges: int
    """`LogState.purges` when the subscription began."""
    superseding_offset: int = 0
    """As in `Subscribe`."""
    on_append: Callable[[], None]
    on_commit: Callable[[], None]
    send_state: SendState = SendState.IDLE
    read_state: ReadState = ReadState.FROM_MEMORY
    disk_result: LogRead | OttlaError | None = None
    """The result of the read at `next_offset`, while the state is LOADED."""
    has_readers: bool = False
    sent_high_watermark: int = -1
    sent_local_start_offset: int = -1

    def has_sent(self, high_watermark: int, local_start_offset: int) -> bool:
        """Return whether the follower already has both values."""
        return (self.sent_high_watermark, self.sent_local_start_offset) == (high_watermark, local_start_offset)


class Subscriptions:
    """Holds the open subscriptions of one stream, and makes their transitions."""

    def __init__(self) -> None:
        self.by_number: dict[int, Subscription] = {}
        self.by_partition: dict[TopicIdPartition, Subscription] = {}
        self.ready: dict[int, Subscription] = {}  # Exactly the READY ones, by number, in the order of their turns.
        self._delayed: dict[int, Subscription] = {}  # Exactly the DELAYED ones.
        self._disk_queue: dict[int, Subscription] = {}  # All that are not FROM_MEMORY. Only the first may be LOADED.
        self._disk_queue_changed = asyncio.Event()

    def open(self, subscription: Subscription) -> None:
        """Add a subscription, and register its callbacks with the partition."""
        partition = subscription.partition
        assert partition.identity not in self.by_partition, f"{partition.name} has two subscriptions"
        self.by_number[subscription.number] = self.by_partition[partition.identity] = subscription
        partition.on_append.add(subscription.on_append)
        partition.on_commit.add(subscription.on_commit)

    def close(self, subscription: Subscription) -> None:
        """Move a subscription to CLOSED, and forget it."""
        number, partition = subscription.number, subscription.partition
        del self.by_number[number], self.by_partition[partition.identity]
        partition.on_append.discard(subscription.on_append)
        partition.on_commit.discard(subscription.on_commit)
        self.ready.pop(number, None)
        self._delayed.pop(number, None)
        self.leave_disk_queue(subscription)
        subscription.send_state = SendState.CLOSED

    def mark_ready(self, subscription: Subscription) -> None:
        """Move a subscription to READY. One that is ready already keeps its place."""
        assert subscription.send_state is not SendState.CLOSED, subscription.partition.name
        self._delayed.pop(subscription.number, None)
        self.ready[subscription.number] = subscription
        subscription.send_state = SendState.READY

    def mark_delayed(self, subscription: Subscription) -> None:
        """Move a subscription from IDLE to DELAYED. In the other states it is looked at soon enough."""
        if subscription.send_state is SendState.IDLE:
            self._delayed[subscription.number] = subscription
            subscription.send_state = SendState.DELAYED

    def end_delay(self) -> None:
        """Move all subscriptions from DELAYED to READY."""
        for subscription in tuple(self._delayed.values()):
            self.mark_ready(subscription)

    def take_ready(self) -> Subscription:
        """Move the first subscription from READY to IDLE, and return it."""
        subscription = self.ready.pop(next(iter(self.ready)))
        subscription.send_state = SendState.IDLE
        return subscription

    def join_disk_queue(self, subscription: Subscription) -> None:
        """Move a subscription from FROM_MEMORY to AWAITING_DISK."""
        assert subscription.read_state is ReadState.FROM_MEMORY, subscription.read_state
        subscription.read_state = ReadState.AWAITING_DISK
        self._disk_queue[subscription.number] = subscription
        self._disk_queue_changed.set()

    async def next_disk_read(self) -> Subscription:
        """Wait until the first subscription in the disk queue is AWAITING_DISK, and return it."""
        while True:
            await self._disk_queue_changed.wait()
            self._disk_queue_changed.clear()
            first = next(iter(self._disk_queue.values()), None)
            if first is not None and first.read_state is ReadState.AWAITING_DISK:
                return first

    def mark_loaded(self, subscription: Subscription, result: LogRead | OttlaError) -> None:
        """Move a subscription from AWAITING_DISK to LOADED."""
        assert subscription.read_state is ReadState.AWAITING_DISK, subscription.read_state
        subscription.read_state, subscription.disk_result = ReadState.LOADED, result

    def take_loaded(self, subscription: Subscription) -> LogRead:
        """Move a subscription from LOADED to FROM_MEMORY. Returns what the thread has read, or raises its error."""
        result = subscription.disk_result
        assert result is not None, subscription.read_state
        self.leave_disk_queue(subscription)
        if isinstance(result, OttlaError):
            raise result
        return result

    def leave_disk_queue(self, subscription: Subscription) -> None:
        """Move a subscription to FROM_MEMORY, so that the next one may read from the disk."""
        if subscription.read_state is not ReadState.FROM_MEMORY:
            subscription.read_state, subscription.disk_result = ReadState.FROM_MEMORY, None
            del self._disk_queue[subscription.number]
            self._disk_queue_changed.set()
