"""The transaction that a program uses."""

from collections.abc import Awaitable, Callable, Sequence
from datetime import datetime
from types import TracebackType
from typing import Protocol, Self

from ottla.client.batches import Delivery
from ottla.client.errors import ClientError
from ottla.client.group_session import GroupSession
from ottla.client.transactions.manager import TransactionManager
from ottla.common.durations import Duration
from ottla.records.record import Header

PrepareRecord = Callable[
    [str, bytes | None, bytes | None, int | None, Sequence[Header], int | None], Awaitable[Callable[[], Delivery]]
]
"""Waits until the producer can take a record, and returns a function that queues it."""


class GroupConsumer(Protocol):
    """An `ottla.Consumer` or, for a blocking producer, an `ottla.sync.Consumer`."""

    @property
    def group_session(self) -> GroupSession:
        """The consumer's membership and positions."""
        ...


class Transaction:
    """The result of `Producer.transaction`. The end of its `async with` block commits; an exception aborts."""

    def __init__(self, manager: TransactionManager, group: GroupSession | None, prepare: PrepareRecord) -> None:
        self._manager = manager
        self._group = group
        self._prepare = prepare
        self._is_open = False

    async def __aenter__(self) -> Self:
        await self._manager.begin_transaction(self._group)
        self._is_open = True
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._is_open = False
        await self._manager.end_transaction(self._group, error)

    async def send(
        self,
        topic: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        partition: int | None = None,
        headers: Sequence[Header] = (),
        timestamp_ms: int | None = None,
        deliver_at: datetime | None = None,
        delay: Duration | None = None,
    ) -> Delivery:
        """Queue a record like `Producer.send`.

        After an error the record is not queued: if you catch the error, the transaction commits without it.

        Args:
            topic: The name of the topic.
            value: The value as bytes; None is a tombstone.
            key: Records with the same key go to the same partition, in order.
            partition: The partition, instead of the one that the key selects.
            headers: Pairs of a name and a value, which is bytes or None.
            timestamp_ms: The record's time in milliseconds since the epoch; by default now.
            deliver_at: Must be None: a transaction cannot have delayed records.
            delay: Must be None, too.

        Returns:
            The record's future. It need not be awaited: if the record fails, so does the commit.

        Raises:
            ClientError: As for `Producer.send`, for a delayed record, and outside of the block.
        """
        queue_record = await self._prepare(topic, key, value, partition, headers, timestamp_ms)
        # Check after the wait: the record of a task that outlives the block must not join the next transaction.
        check_send(topic, deliver_at, delay, is_open=self._is_open)
        return queue_record()


def check_send(topic: str, deliver_at: datetime | None, delay: Duration | None, *, is_open: bool) -> None:
    """Raise ClientError if a transaction cannot take a record."""
    if not is_open:
        raise ClientError(f"this transaction is not open; send the record for {topic} within its `with` block")
    if deliver_at is not None or delay is not None:
        raise ClientError(
            f"a delayed record for {topic} cannot be part of a transaction; omit deliver_at and delay, or send it with "
            f"a producer that has no transactional_id"
        )


def outside_transaction(topic: str) -> ClientError:
    """Return the error for `Producer.send` with a transactional id."""
    return ClientError(
        f"a producer with a transactional_id sends only in transactions; send the record for {topic} with `tx.send` "
        f"within `with producer.transaction() as tx`"
    )
