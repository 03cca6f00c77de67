"""Works on a partition that is assigned to a group member: claims it, feeds it and has its records handled."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from ottla.common.backoff import Backoff
from ottla.common.concurrency import cancelled_by_us, wait_for_event
from ottla.errors import ErrorCode, OttlaError
from ottla.records.record import Record
from ottla.retries import topic_names
from ottla.retries.core.control import NO_CONTROL, PartitionControl
from ottla.retries.core.partition_work import QueueLimit
from ottla.retries.dead_letter_topic import DeadLetterTopic, SourcePartition
from ottla.retries.dispatcher import Dispatcher, DispatchSettings, PartitionState
from ottla.retries.outage import Outage, is_outage
from ottla.retries.ports import DueClock, Logs

log = logging.getLogger("ottla")

PAUSE_S, PAUSE_MAX_S = 0.1, 5.0
DRAIN_S = 10.0
"""How long handlers may take to finish when the partition moves to another member, unless the owner sets a limit."""
SETTLE_S = 20.0
"""How long it may take to store the results when the partition moves to another member."""
LEAVE_TIMEOUT_S = 5.0


class Executor(Protocol):
    """Handles the records that a dispatcher hands out."""

    failed: asyncio.Future[None]

    @property
    def busy(self) -> int:
        """The number of records that are being handled."""
        ...

    def wake(self) -> None:
        """Check whether there is something to do."""
        ...

    async def drain(self, max_wait_s: float) -> None:
        """Begin nothing more, and wait until the running handlers have finished."""
        ...


class PartitionOwner(Protocol):
    """The group member that owns the partition, as far as the worker needs it."""

    @property
    def member_id(self) -> str:
        """The member id that the group's coordinator assigned."""
        ...

    def turn(self) -> AbstractAsyncContextManager[None]:
        """Return a context in which to claim the partition; it limits how many are claimed at once."""
        ...

    async def start_position(self) -> tuple[tuple[int, str], bool]:
        """Return the group's start position, and whether it is committed."""
        ...

    async def topic_id(self) -> str:
        """Return the topic's id, which changes when the topic is deleted and recreated."""
        ...

    async def create_retry_log(self) -> None:
        """Create the topic's retry log unless it exists."""
        ...

    async def commit(self, position: tuple[int, str]) -> None:
        """Commit a position for the group. Raises OttlaError when another member owns the partition."""
        ...

    def open(self, dispatcher: Dispatcher, offset: int) -> Executor:
        """Feed the dispatcher from an offset on, and return an executor that handles its records."""
        ...

    def close(self) -> None:
        """Stop feeding the partition."""
        ...


class PartitionWorker:
    """Works on one partition from `run` until `leave`."""

    def __init__(
        self,
        source: SourcePartition,
        settings: DispatchSettings,
        owner: PartitionOwner,
        logs: Logs,
        dead_letters: DeadLetterTopic,
        clock: DueClock,
        drain_s: float = DRAIN_S,
    ) -> None:
        """Handlers that have to stop may take `drain_s` to finish."""
        self.source = source
        self._settings = settings
        self._owner = owner
        self._logs = logs
        self._dead_letters = dead_letters
        self._clock = clock
        self._drain_s = drain_s
        self.dispatcher: Dispatcher | None = None
        """None while the partition is not claimed. Each claim has its own."""
        self._former: Dispatcher | None = None
        """The last one, while the partition is not claimed."""
        self._executor: Executor | None = None  # From the claim until its handlers have been drained.
        self._leaving = asyncio.Event()  # Set by `leave`, and never cleared.
        self._claims = 0  # The claims begun so far. The number makes the name of each one unique.
        self._committed = (-1, "")  # What the group is known to have; this value if that is unknown.
        self._control = NO_CONTROL

    @property
    def is_ready(self) -> bool:
        """Whether the partition is claimed, so that it can be fed."""
        return self.dispatcher is not None

    @property
    def has_start_position(self) -> bool:
        """Whether the group has committed where it starts, so that it gets every record from now on."""
        return self._claims > 0

    @property
    def room(self) -> int:
        """How many more records the worker accepts."""
        return self.dispatcher.room if self.dispatcher is not None else 0

    @property
    def held_bytes(self) -> int:
        """The memory that the partition's records take."""
        return self.dispatcher.buffered.size if self.dispatcher is not None else 0

    def limit_memory(self, *, has_memory: bool) -> None:
        """Set whether the partition may hold more records."""
        if self.dispatcher is not None:
            self.dispatcher.limit_reading(None if has_memory else QueueLimit.READ_AHEAD)

    @property
    def busy(self) -> int:
        """The number of records that are being handled."""
        return self._executor.busy if self._executor is not None else 0

    @property
    def state(self) -> PartitionState | None:
        """The partition's state, None while it is not claimed. Other threads may read it."""
        dispatcher = self.dispatcher
        return None if dispatcher is None else dispatcher.state

    def control(self, control: PartitionControl) -> bool:
        """Apply a pause or a purge, also in later claims. Returns whether that is a change."""
        if control == self._control:
            return False
        self._control = control
        if self.dispatcher is not None:
            self.dispatcher.control(control)
        return True

    def feed(self, records: Sequence[Record]) -> None:
        """Add the next records of the partition."""
        if self.dispatcher is not None:
            self.dispatcher.feed(records)

    async def commit(self, position: tuple[int, str]) -> bool:
        """Commit a position. Returns False if it was refused, because another member owns the partition by now."""
        if position == self._committed:
            return True
        try:
            await self._owner.commit(position)
        except BaseException as error:
            if not _is_transient(error):
                raise
            # Another member owns the partition, or will soon, or the cluster does not respond.
            log.info("%s: not committed: %s", self.source, error)
            return False
        self._committed = position
        return True

    def position(self) -> tuple[int, str] | None:
        """Return the position to commit; None when nothing has changed."""
        if self.dispatcher is None:
            return None
        position = self.dispatcher.position
        return None if position == self._committed else position

    def on_commit(self, position: tuple[int, str]) -> None:
        """Record that the group has committed a position."""
        self._committed = position

    async def run(self, on_error: Callable[[BaseException], None] | None = None) -> None:
        """Work until `leave` is called.

        After an error of the cluster the partition is claimed again. Running handlers finish first.

        Args:
            on_error: Gets each such error.
        """
        loop, outage = asyncio.get_running_loop(), Outage(f"{self.source} cannot be processed")
        while not self._leaving.is_set():
            pause_s = PAUSE_S
            try:
                await self._serve()
            except BaseException as error:
                if not _is_transient(error):
                    raise
                pause_s = outage.on_failure(error, loop.time())
                if on_error is not None:
                    on_error(error)
            backoff = Backoff(pause_s, PAUSE_MAX_S)
            await wait_for_event(self._leaving, backoff.next_s())
            # A fenced member may have lost the partition without knowing it; the coordinator knows.
            while not self._leaving.is_set() and not await self._is_still_owner():
                await wait_for_event(self._leaving, backoff.next_s())

    async def leave(self, max_wait_s: float | None = None) -> bool:
        """Let the running handlers finish, and commit the position. Returns whether it was committed.

        Args:
            max_wait_s: 0 if the partition is lost, so that no handler may continue. This also ends an earlier call.
        """
        self._leaving.set()
        dispatcher = self.dispatcher or self._former
        if self._executor is not None:
            await self._executor.drain(self._drain_s if max_wait_s is None else max_wait_s)
        if dispatcher is None:
            return False
        try:
            async with asyncio.timeout(SETTLE_S):
                settled = await dispatcher.settle()
                is_committed = await self.commit(dispatcher.position) and settled
        except TimeoutError:
            log.warning("%s: the cluster does not respond, so some records will be handled again", self.source)
            return False
        if is_committed:
            try:
                async with asyncio.timeout(LEAVE_TIMEOUT_S):
                    await dispatcher.leave()
            except BaseException as error:
                if not _is_transient(error):
                    raise
                # When the whole cluster shuts down, no broker accepts the record. Nothing is lost by that.
                log.info("%s: left without a record in the retry log: %s", self.source, error)
        return is_committed

    async def _is_still_owner(self) -> bool:
        """Return whether the coordinator still accepts commits from this member."""
        # Commit finished records before the next claim, so that they are not handled again.
        position = self._committed if self._former is None else self._former.position
        committed, self._committed = self._committed, (-1, "")
        if await self.commit(position):
            return True
        self._committed = committed
        return False

    async def _serve(self) -> None:
        async with self._owner.turn():
            claimed = await self._claim()
        if claimed is None:
            return
        dispatcher, offset = claimed
        dispatcher.control(self._control)
        executor = self._owner.open(dispatcher, offset)
        self.dispatcher, self._executor, self._former = dispatcher, executor, None
        max_wait_s = self._drain_s
        try:
            await dispatcher.run(executor.wake, executor.failed)
        except asyncio.CancelledError:
            if cancelled_by_us():
                # A caller that wants the handlers to finish has called `leave` before.
                max_wait_s = 0
            raise
        finally:
            # It refers to this object. Without the reference cycle, a node frees the memory of its records at once.
            self.dispatcher, self._former = None, dispatcher if max_wait_s else None
            await executor.drain(max_wait_s)
            self._executor = None
            if not self._leaving.is_set():
                self._owner.close()

    async def _claim(self) -> tuple[Dispatcher, int] | None:
        """Claim the partition. Returns its dispatcher and the first offset; None if another member owns it already."""
        position, committed = await self._owner.start_position()
        if committed:
            self._committed = position
        elif not await self.commit(position):
            # Without this commit, a member that begins at the log end and dies before it has handled anything would
            # skip the records that have arrived since.
            return None
        self._claims += 1
        topic_id, retry_log_id = await self._owner.topic_id(), await self._retry_log_id()
        dispatcher = Dispatcher(self.source, self._settings, self._logs, self._dead_letters, self, self._clock)
        await dispatcher.claim(position, f"{self._owner.member_id}/{self._claims}", topic_id, retry_log_id)
        return dispatcher, position[0]

    async def _retry_log_id(self) -> str:
        """Return the id of the retry log, and create the log again if it was deleted."""
        name = topic_names.retry_log(self.source.group, self.source.topic)
        try:
            return await self._logs.topic_id(name)
        except OttlaError as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
        await self._owner.create_retry_log()
        return await self._logs.topic_id(name)


def _is_transient(error: BaseException) -> bool:
    """Return whether the work may succeed later. Missing rights for one partition must not end the work on others."""
    return isinstance(error, OttlaError) or is_outage(error)
