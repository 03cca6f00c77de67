"""A mapping of a topic's latest values, with compare-and-set on a key.

An update calls its function, and sends the result with PublishConditional and the cursor of the value that it has used.
What follows depends on the answer:

- *None, or a temporary error:* the attempt is in doubt, and the same request is repeated.
- *ABORTED:* no attempt is or will be stored, so the function is called again.
- *The cursor is too old:* the table catches up. If no attempt is in doubt, the function is called again. If the table
  has seen that nobody has written the key, the request is repeated with the new cursor. Otherwise the outcome is
  unknown. So is it after ABORTED for the new cursor, which says nothing about the attempts with the old one.

Concurrent updates share a request. If that is refused, the reason may be another key, so each tries again alone.

The function must never be called again while an attempt is in doubt, because both results could be stored. That the
table lacks the attempt's record proves nothing: compaction may have removed it.

A condition covers one partition. So a key has a home, by the topic's original number of partitions, and an update is
refused while the key has a value anywhere else.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, ItemsView, Iterator, KeysView, Mapping, ValuesView
from contextlib import asynccontextmanager, suppress
from typing import Self
from weakref import WeakValueDictionary

from ottla.client.background import Background
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import ClientError, ClosedError, DeliveryTimeoutError, MisplacedKeyError, NoBrokerError
from ottla.client.forks import process
from ottla.client.randomness import new_random
from ottla.client.records import TopicPartition, no_bytes
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.client.table.conditional_write import ConditionalWrite
from ottla.client.table.holds import describe_hold
from ottla.client.table.reader import OUT_OF_RANGE, TableReader
from ottla.client.table.state import TableState, Update, misplaced_key
from ottla.client.table.updates import check_function, check_timeout, checked_key, unknown_outcome
from ottla.client.table.watcher import Watcher
from ottla.errors import ErrorCode
from ottla.records.key_partition import partition_for_key
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record

RECORD_WAIT_S = 0.25
"""How long an update waits for a record before it refreshes. An aborted or compacted record never arrives."""
MAX_CONCURRENT_UPDATES = 512
"""Further updates wait. Each response of Read wakes all those in progress, and their cursors age in a queue."""

UpdateFunction = Callable[[bytes | None], bytes | None]


class Table(Mapping[bytes, bytes]):
    """Holds the latest value of each key of a topic in memory, as a read-only mapping that stays current.

    Use it as `async with Table("seats", "host:port") as seats`, or call `start` and `stop`. Iteration uses a copy, so
    the table may change meanwhile. After a permanent error, such as a deleted topic, every use raises that error.
    Reading a key with values in several partitions raises `MisplacedKeyError`, and so do `values` and `items` then.

    Args:
        topic: The name of a compacted topic with at most 200 partitions. Records without a key are skipped.
        bootstrap: The gRPC addresses of some nodes, as "host:port,host:port" or a list, or a `ClientConfig`. None uses
            `OTTLA_BOOTSTRAP`, the file in `OTTLA_CLIENT_CONFIG`, or a local cluster.
        timeout_s: How long `start`, `refresh` and `update` may take.
        allow_expiry: Accept a topic whose retention deletes records by age or size, and with them their keys.
    """

    def __init__(
        self, topic: str, bootstrap: BootstrapOrConfig = None, *, timeout_s: float = 60, allow_expiry: bool = False
    ) -> None:
        check_timeout(timeout_s)
        self._topic = topic
        self._timeout_s = timeout_s
        self._rng = new_random()
        self._view = ClusterView(bootstrap)
        self._reader = TableReader(self._view, topic, self._rng, allow_expiry=allow_expiry)
        self._background = Background(f"table {topic}", self._reader.end)
        self._locks = WeakValueDictionary[bytes, asyncio.Lock]()
        self._latest_writes = WeakValueDictionary[int, ConditionalWrite]()
        """By partition."""
        self._slots: dict[int, asyncio.Semaphore] = {}
        """By partition, so that the updates that follow those of one request share a request, too."""
        self._is_started = False

    async def start(self) -> Self:
        """Read the topic, and return when the table has caught up.

        Raises:
            BrokerError: The topic does not exist, or the client may not read it.
            ClientError: The topic's retention can delete the latest value of a key, and `allow_expiry` is false.
            NoBrokerError: The table has not caught up within `timeout_s`.
        """
        self._reader.check()
        if self._is_started:
            return self
        if not self._background.is_running:
            await self._background.start()
            self._background.spawn(self._reader.follow_topic())
            self._background.spawn(self._reader.watch_retention())
        try:
            async with self._time_limit(NoBrokerError, "has not caught up"):
                await self._wait_until_current()
        except BaseException:
            await self.stop()
            raise
        self._is_started = True
        return self

    async def stop(self) -> None:
        """Close the connections. Updates in progress fail, and every later use raises ClosedError."""
        self._reader.end(ClosedError(f"the table {self._topic} was stopped"))
        await self._background.stop()
        await self._view.close()

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    @property
    def is_stale(self) -> bool:
        """Whether the table has not caught up since it lost its connection or the program was paused for three seconds,
        or an open transaction holds it back.
        """
        return self._reader.is_stale

    def __getitem__(self, key: bytes) -> bytes:
        state = self._state()
        self._check_readable(state, checked_key(key))
        return state.values[key]

    def __contains__(self, key: object) -> bool:
        return checked_key(key) in self._state().values

    def __len__(self) -> int:
        return len(self._state().values)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.keys())

    def keys(self) -> KeysView[bytes]:
        """Return the keys at this moment."""
        return self._state().values.copy().keys()

    def values(self) -> ValuesView[bytes]:
        """Return the values at this moment."""
        return self._all_values().values()

    def items(self) -> ItemsView[bytes, bytes]:
        """Return the keys and values at this moment."""
        return self._all_values().items()

    async def watch(self) -> AsyncIterator[tuple[bytes, bytes | None]]:
        """Yield the current keys and values, and then each change without end. None is a deletion.

        A slow loop gets only the latest value of each key. If the table is rebuilt, it gets the differences.
        """
        watcher = self.add_watcher()
        while True:
            await self.wait_for_changes(watcher)
            for change in self.take_changes(watcher):
                yield change

    def add_watcher(self) -> Watcher:
        """Internal: begin to collect changes, until the result is dropped."""
        watcher = Watcher(self._state().values)
        self._reader.watchers.add(watcher)
        return watcher

    async def wait_for_changes(self, watcher: Watcher) -> None:
        """Internal: wait until `take_changes` has something."""
        await self._reader.wait_until(watcher.has_changes)

    def take_changes(self, watcher: Watcher) -> Iterator[tuple[bytes, bytes | None]]:
        """Internal: yield the collected changes. Any thread may iterate."""
        while (change := watcher.take()) is not None:
            self._check_readable(self._state(), change[0])
            yield change

    async def refresh(self) -> None:
        """Wait until the table has everything that was committed before this call.

        Raises:
            NoBrokerError: The table has not caught up within `timeout_s`.
        """
        self._check_usable()
        async with self._time_limit(NoBrokerError, "has not caught up"):
            await self._reader.refresh()

    async def update(self, key: bytes, function: UpdateFunction) -> bytes | None:
        """Store at most one result of `function`, computed from the key's latest value, and return it.

        Afterwards, the table shows this write or a later one. Updates of the same key take turns. A cancelled update
        may still be stored.

        Args:
            key: The key to write.
            function: Takes the key's value, and returns the new one. None stands for an absent key, so returning None
                deletes the key. It may be called several times, so it must have no side effects. If it raises an
                exception for the latest value, nothing is stored, and `update` passes the exception on.

        Raises:
            UnknownOutcomeError: The result may be stored, now or later. After any other error, nothing is stored.
            DeliveryTimeoutError: The update has not succeeded within `timeout_s`.
            BrokerError: The cluster has refused the record, for example because it is too large.
            MisplacedKeyError: Another producer has put the key into another partition than `update` writes it to.
        """
        self._check_usable()
        check_function(function)
        lock, update = self._locks.setdefault(checked_key(key), asyncio.Lock()), Update()
        try:
            limit = self._time_limit(DeliveryTimeoutError, f"has not updated the key {key!r:.60}", update)
            async with limit, lock, self._slots_of(key):
                return await self._update(key, function, update)
        except Exception as error:
            if not update.may_be_stored:
                raise
            raise unknown_outcome(self._topic, key, error) from error

    def _slots_of(self, key: bytes) -> asyncio.Semaphore:
        count = self._partition_count(self._reader.state)
        slots = asyncio.Semaphore(max(MAX_CONCURRENT_UPDATES // count, 1))
        return self._slots.setdefault(partition_for_key(key, count), slots)

    def _check_usable(self) -> None:
        process.check()
        self._view.check_cluster()
        self._reader.check()
        if not self._is_started:
            raise ClientError(f"the table {self._topic} is not started: call `start`, or use `async with`")

    def _state(self) -> TableState:
        self._check_usable()
        return self._reader.state

    def _all_values(self) -> dict[bytes, bytes]:
        state = self._state()
        for key in state.split.copy():
            self._check_readable(state, key)
        return state.values.copy()

    def _check_readable(self, state: TableState, key: bytes) -> None:
        if values := state.split.get(key):
            raise misplaced_key(self._topic, key, sorted(values), self._partition_count(state))

    def _partition_count(self, state: TableState) -> int:
        """Return the number by which keys find their homes."""
        topic = self._view.topics.get(self._topic)
        return state.original_partitions or (1 if topic is None else len(topic.leaders))

    def _misplacement(self, key: bytes) -> MisplacedKeyError | None:
        state = self._reader.state
        found, count = state.partitions_of(key), self._partition_count(state)
        return None if found in ([], [partition_for_key(key, count)]) else misplaced_key(self._topic, key, found, count)

    @asynccontextmanager
    async def _time_limit(
        self, error: type[ClientError], what: str, update: Update | None = None
    ) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(self._timeout_s) as limit:
                yield
        except TimeoutError:
            if not limit.expired():
                raise
            reason = self._reader.problem or (update and update.last_error) or "the cluster is slow; raise timeout_s"
            if (hold := self._reader.holds.longest) is not None:
                reason = await describe_hold(self._view, TopicPartition(self._topic, hold[0]), hold[1])
            raise error(f"the table {self._topic} {what} within {self._timeout_s:g} s: {reason}") from None

    async def _wait_until_current(self) -> None:
        # An open transaction holds back only its own partitions.
        await self._reader.wait_until(lambda: self._reader.problem is None)

    async def _update(self, key: bytes, function: UpdateFunction, update: Update) -> bytes | None:
        while True:
            # While the cluster is unreachable, waiting here keeps the outcome certain.
            await self._wait_until_current()
            if self._misplacement(key) is not None:
                # Somebody may have just moved the key.
                await self._reader.refresh()
                if (misplacement := self._misplacement(key)) is not None:
                    raise misplacement
            state = self._reader.state
            old_value = state.values.get(key)
            try:
                value = function(old_value)
            except Exception:
                await self._reader.refresh()
                if self._reader.state.values.get(key) == old_value:
                    raise
                continue
            if value is not None and not isinstance(value, bytes):
                raise no_bytes("function's result", value)
            # Nothing has suspended since the value was read, so it belongs to the cursor that `_store` takes first.
            state.updates[key], update.has_record = update, False
            try:
                if await self._store(Record(key=key, value=value), state, update):
                    return value
            finally:
                del state.updates[key]

    async def _store(self, record: Record, state: TableState, update: Update) -> bool:
        """Return True once the table shows the record, or False if certainly no attempt is or will be stored."""
        write, is_renewed = self._write_for(record, state, update), False
        while True:
            update.may_be_stored = True
            try:
                published = await write.store(record, update)
                break
            except ClientError as error:
                is_conflict = error.code is ErrorCode.KEY_CONFLICT
                update.may_be_stored = is_renewed or (write.is_in_doubt and not is_conflict)
                if error.code in (ErrorCode.CURSOR_TOO_OLD, *OUT_OF_RANGE):
                    await self._reader.refresh()
                    if not update.may_be_stored:
                        return False
                    if update.has_record or self._reader.state is not state:
                        raise
                    request_id = "" if write.is_shared else write.request.publish.request_id
                    write, is_renewed = self._new_write(record, state, request_id), True
                    continue
                if update.may_be_stored or not (is_conflict or write.is_shared):
                    raise
                update.goes_alone = True
                if not write.is_shared:
                    await self._wait_for_record(lambda: update.has_record)
                return False
        # The offset alone proves nothing: compaction may have removed the record in favour of one that is yet to come.
        await self._wait_for_record(
            lambda: update.has_record and state.last_offsets.get(published.partition, -1) >= published.offset
        )
        if self._reader.state is not state:
            await self._reader.refresh()
        return True

    def _write_for(self, record: Record, state: TableState, update: Update) -> ConditionalWrite:
        if update.goes_alone or not state.original_partitions:
            return self._new_write(record, state)
        partition = partition_for_key(record.key, state.original_partitions)
        write = self._latest_writes.get(partition)
        if write is None or write.request.cursor != state.cursor or not write.has_room_for(record):
            write = self._latest_writes[partition] = self._new_write(record, state)
        return write

    def _new_write(self, record: Record, state: TableState, request_id: str = "") -> ConditionalWrite:
        publish = pb.PublishRequest(topic=self._topic, request_id=request_id)
        if state.original_partitions:
            publish.partition = partition_for_key(record.key, state.original_partitions)
        return ConditionalWrite(self._view, self._reader, self._rng, publish, state.cursor)

    async def _wait_for_record(self, has_arrived: Callable[[], bool]) -> None:
        """Wait until the table has passed a committed record."""
        with suppress(TimeoutError):
            async with asyncio.timeout(RECORD_WAIT_S):
                await self._reader.wait_until(has_arrived)
                return
        await self._reader.refresh()
