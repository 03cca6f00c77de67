"""The partitions that a group member owns, each with a worker."""

import asyncio
import logging
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec import structs

from ottla.app.call_limits import Limiters
from ottla.app.commit_schedule import CommitSchedule
from ottla.app.handlers.batch_handler import BatchHandler
from ottla.app.handlers.handler import Handler
from ottla.app.handlers.lease import PartitionLease
from ottla.app.handlers.message import Message
from ottla.app.monitoring.failure_log import FailureLog
from ottla.app.monitoring.handler_state import HandlerState
from ottla.app.monitoring.metrics import HandlerCounts
from ottla.app.next_topic import NextTopic
from ottla.app.partition_owner import SdkPartitionOwner
from ottla.app.ports import ClusterPort, ConsumerPort
from ottla.app.record_memory import BufferMemory
from ottla.app.route import Middleware, Route
from ottla.app.subscriptions import HandlerSubscription, subscriptions_of
from ottla.app.value_publisher import ValuePublisher
from ottla.client.group_controls import MemberControls
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.common.commands import command_line
from ottla.common.concurrency import wait_for_futures
from ottla.records.record import Record
from ottla.retries import topic_names
from ottla.retries.core.handler_health import HandlerHealth
from ottla.retries.core.process_calls import ProcessCalls
from ottla.retries.core.retry_topics import RetryTopicStep
from ottla.retries.dead_letter_topic import DeadLetterTopic, SourcePartition
from ottla.retries.outage import through_outages
from ottla.retries.partition_worker import PartitionWorker

log = logging.getLogger("ottla")

MAX_RECORDS_PER_STEP = 1000
ACKNOWLEDGE_S = 10.0
"""How long a partition that moves waits for acknowledgments of records whose handlers have returned."""


class Drain(NamedTuple):
    """Says how running handlers end when their partition moves."""

    limit_s: float
    """How long they may take."""
    ends_process: bool = False
    """Whether an app that stops ends its process before other workers get the partitions of late handlers."""


class OwnedPartition(NamedTuple):
    """An assigned partition."""

    worker: PartitionWorker
    lease: PartitionLease
    counts: HandlerCounts
    task: asyncio.Task[None]
    step: RetryTopicStep | None


class PartitionWorkers:
    """Starts a worker for each assigned partition, and lets it finish when the partition moves: the listener of a group
    member.
    """

    def __init__(
        self,
        group: str,
        subscriptions: Sequence[HandlerSubscription],
        middleware: Sequence[Middleware],
        cluster: ClusterPort,
        publisher: ValuePublisher,
        commits: CommitSchedule,
        drain: Drain,
        memory: BufferMemory,
        limiters: Limiters,
    ) -> None:
        self._limiters = limiters
        self._group = group
        self._subscriptions = subscriptions
        self._middleware = middleware
        self._cluster = cluster
        self._publisher = publisher
        self._commits = commits
        self._drain = drain
        self._memory = memory
        self.dead_letters = DeadLetterTopic(cluster.logs, group)
        self.owned: dict[TopicPartition, OwnedPartition] = {}
        self._draining: dict[TopicPartition, OwnedPartition] = {}
        self.paused: set[TopicPartition] = set()
        """Partitions that are not fetched because they have enough records."""
        self.handlers: dict[tuple[Handler | BatchHandler, ...], HandlerState] = {}
        self._process = ProcessCalls()
        self._retry_logs: set[str] = set()
        self._creating = asyncio.Lock()
        self._member: ConsumerPort
        self.failed: asyncio.Future[None]
        """Gets the error that ends a worker."""
        self._controls = MemberControls()
        self._stopping = False
        self.ready = asyncio.Event()
        """Set after the first assignment, even if it is empty."""
        self.drained = asyncio.Event()
        """Set after `stop`, when no handler is running except late ones."""
        self._late: list[PartitionLease] = []
        """The leases that have ended before their handlers."""

    def set_member(self, member: ConsumerPort) -> None:
        """Work for a new member of the group."""
        self._member, self.failed = member, asyncio.get_running_loop().create_future()

    def stop(self) -> None:
        """Record that the app stops: late handlers may then end the process."""
        if not self._stopping:
            self._forget_ended_handlers()
        self._stopping = True

    @property
    def is_late(self) -> bool:
        """After `stop`: whether a handler has not finished in time, and had not ended before `stop`."""
        return bool(self._late)

    def _forget_ended_handlers(self) -> None:
        self._late = [lease for lease in self._late if lease.running]

    def _end_lease(self, lease: PartitionLease, why: str) -> bool:
        """End a lease. Returns whether one of its handlers has not finished."""
        is_late = lease.end(why)
        if is_late:
            self._forget_ended_handlers()
            self._late.append(lease)
        return is_late

    @property
    def all(self) -> dict[TopicPartition, OwnedPartition]:
        """All partitions, also those that are about to move."""
        return self.owned | self._draining

    async def on_assigned(self, partitions: Sequence[TopicPartition]) -> None:
        """Start a worker for each assigned partition."""
        if partitions:
            log.info("%s reads %s", self._group, ", ".join(f"{t}-{p}" for t, p in partitions))
        self.follow_controls()
        # A topic may have more partitions than before.
        self._retry_logs.difference_update(partition.topic for partition in partitions)
        for topic_partition in partitions:
            # Fetch no records until the retry log has been read.
            self._member.pause(topic_partition)
            lease = PartitionLease(self._group)
            subscriptions = subscriptions_of(topic_partition.topic, self._subscriptions)
            state = self._state(subscriptions)
            worker = self._worker(topic_partition, subscriptions, lease, state)
            worker.control(self._controls.of_partition(topic_partition))
            # No task group: a worker outlives this callback. `_ended` reports its error, and `_close` awaits it.
            task = asyncio.create_task(self._run(worker))  # noqa: TID251
            task.add_done_callback(self._ended)
            self.owned[topic_partition] = OwnedPartition(
                worker, lease, state.counts, task, subscriptions[0].settings.step
            )
        self.ready.set()

    def follow_controls(self) -> None:
        """Apply the pause and the purges from the member's last heartbeat."""
        before, controls = self._controls, self._member.controls
        if controls is before:
            return
        self._controls = controls
        if controls.is_paused and not before.is_paused:
            resume = command_line("ottla groups resume {}", self._group)
            log.warning("group %s is paused, so its handlers begin nothing: `%s` ends that", self._group, resume)
        elif before.is_paused and not controls.is_paused:
            log.info("group %s is no longer paused", self._group)
        # A partition that is about to move keeps its mark, which the responses no longer have.
        for topic_partition, owned in self.owned.items():
            owned.worker.control(controls.of_partition(topic_partition))

    def _state(self, subscriptions: Sequence[HandlerSubscription]) -> HandlerState:
        """Return what the handlers of a topic share with those of their other topics."""
        handlers = tuple(subscription.handler for subscription in subscriptions)
        state = self.handlers.get(handlers)
        if state is None:
            filtered = 0 if subscriptions[0].filter is None else len(subscriptions)
            health = HandlerHealth(subscriptions[0].settings.retry, self._process, filtered)
            name = ",".join(handler.name for handler in handlers)
            counts = HandlerCounts(self._group, name)
            failures = FailureLog(self._group, name, self._cluster.clock)
            state = self.handlers[handlers] = HandlerState(
                health, counts, failures, self._limiters.of(handlers, subscriptions[0].settings.limits)
            )
        return state

    def _worker(
        self,
        topic_partition: TopicPartition,
        subscriptions: Sequence[HandlerSubscription],
        lease: PartitionLease,
        state: HandlerState,
    ) -> PartitionWorker:
        route = Route(
            topic=topic_partition.topic,
            subscriptions=subscriptions,
            middleware=self._middleware,
            publisher=self._publisher,
            commits=self._commits,
            lease=lease,
            state=state,
            large_values=self._cluster.large_values,
        )
        step = route.settings.step
        dead_letters = (
            self.dead_letters if step is None else NextTopic(self._cluster.logs, self._group, step, self._cluster.clock)
        )
        return PartitionWorker(
            SourcePartition(self._group, *topic_partition),
            route.settings.dispatch_settings._replace(health=state.health, process=self._process),
            SdkPartitionOwner(self._group, topic_partition, route, self._member, self._cluster),
            self._cluster.logs,
            dead_letters,
            self._cluster.clock,
            self._drain.limit_s,
        )

    async def _run(self, worker: PartitionWorker) -> None:
        topic = worker.source.topic
        await through_outages(
            f"the retry log of {worker.source} cannot be created", lambda: self._make_retry_log(topic)
        )
        await worker.run()

    async def _make_retry_log(self, topic: str) -> None:
        async with self._creating:
            if topic not in self._retry_logs:
                await self._cluster.make_topic(topic_names.retry_log(self._group, topic), topic)
                self._retry_logs.add(topic)

    def _ended(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None and not self.failed.done():
            self.failed.set_exception(error)

    async def drain(self, topic_partition: TopicPartition) -> None:
        """Let the handlers of a partition finish, and commit. Other workers get it afterwards."""
        owned = self.owned.pop(topic_partition, None)
        if owned is None:
            return
        self.paused.discard(topic_partition)
        self._draining[topic_partition] = owned
        returning = asyncio.get_running_loop().call_later(ACKNOWLEDGE_S, owned.lease.return_unacknowledged)
        try:
            await owned.worker.leave()
            returning.cancel()
            why = f"it took longer than drain_timeout, which is {self._drain.limit_s:g} s"
            is_late = self._end_lease(owned.lease, why)
            if self._stopping:
                if not self.owned and all(partition.lease.has_ended for partition in self._draining.values()):
                    self.drained.set()
                if is_late and self._drain.ends_process:
                    # A thread may still work on the record, so nobody else may get it before this process has ended.
                    await asyncio.get_running_loop().create_future()
        finally:
            await self._close(topic_partition, owned)

    async def on_revoked(self, partitions: Sequence[TopicPartition]) -> None:
        """Drain several partitions."""
        await asyncio.gather(*(self.drain(topic_partition) for topic_partition in partitions))

    async def on_lost(self, partitions: Sequence[TopicPartition]) -> None:
        """Cancel the handlers of partitions that other workers may have already."""
        lost = [
            (topic_partition, owned) for topic_partition, owned in self.all.items() if topic_partition in partitions
        ]
        self.paused.difference_update(partitions)
        for _, owned in lost:
            self._end_lease(owned.lease, "the worker has lost the partition")
        await asyncio.gather(*(owned.worker.leave(0) for _, owned in lost))
        for topic_partition, owned in lost:
            await self._close(topic_partition, owned)

    async def _close(self, topic_partition: TopicPartition, owned: OwnedPartition) -> None:
        owned.task.cancel()
        await wait_for_futures([owned.task])
        for partitions in (self.owned, self._draining):
            if partitions.get(topic_partition) is owned:
                del partitions[topic_partition]

    @property
    def busy(self) -> int:
        """The number of running handler calls."""
        return sum(owned.worker.busy for owned in self.all.values())

    @property
    def counts(self) -> list[HandlerCounts]:
        """The handlers' counters and gauges. Other threads may call it."""
        # Another thread may add a handler in the meantime, but only before its partitions.
        owned = self.all
        snapshots = {
            id(counts): structs.replace(counts, given_up=health.given_up, calls=list(counts.calls))
            for health, counts, *_ in tuple(self.handlers.values())
        }
        for partition in owned.values():
            counts, state = snapshots[id(partition.counts)], partition.worker.state
            counts.in_flight += len(partition.lease.running)
            if state is not None:
                counts.waiting += state.waiting
                counts.is_outage |= state.is_outage
        return list(snapshots.values())

    def are_full(self) -> bool:
        """Return whether all partitions are full. If only some are, pause them so that they do not block the others."""
        ready = {
            topic_partition: owned.worker for topic_partition, owned in self.owned.items() if owned.worker.is_ready
        }
        self._memory.update(self, sum(worker.held_bytes for worker in ready.values()), len(ready))
        for worker in ready.values():
            worker.limit_memory(has_memory=self._memory.admits(worker.held_bytes))
        rooms = {topic_partition: worker.room for topic_partition, worker in ready.items()}
        for topic_partition, worker in ready.items():
            if not rooms[topic_partition] and worker.dispatcher is not None:
                self.owned[topic_partition].counts.hot_keys += worker.dispatcher.report_hot_key()
        if rooms and not any(rooms.values()) and not self.paused:
            return True
        for topic_partition, room in rooms.items():
            if not room and topic_partition not in self.paused:
                self.paused.add(topic_partition)
                self._member.pause(topic_partition)
            elif topic_partition in self.paused and room > MAX_RECORDS_PER_STEP // 2:
                self.paused.discard(topic_partition)
                self._member.resume(topic_partition)
        return False

    def is_full(self, topic_partition: TopicPartition) -> bool:
        """Return whether a partition gets no more records until some of its records have finished."""
        are_all_full = self.are_full()
        owned = self.owned.get(topic_partition)
        return owned is not None and owned.worker.is_ready and (are_all_full or topic_partition in self.paused)

    def running(self) -> list[tuple[str, Message]]:
        """Return the records that are being handled, with the name of the handler."""
        return [(owned.counts.handler, call) for owned in self.all.values() for call in owned.lease.running.values()]

    def report_omitted_lines(self, *, is_last: bool) -> None:
        """Log how many lines about failures were omitted.

        Args:
            is_last: The worker ends.
        """
        for state in self.handlers.values():
            state.failures.report_omitted(is_last=is_last)
        for owned in self.all.values():
            if owned.worker.dispatcher is not None:
                owned.worker.dispatcher.limited_log.report_omitted(is_last=is_last)

    def feed(self, polled: Sequence[tuple[TopicPartition, Sequence[Record]]]) -> None:
        """Give the records of a poll, and the positions after it, to the workers of their partitions."""
        for topic_partition, records in polled:
            owned = self.owned.get(topic_partition)
            if owned is not None:
                own = records if owned.step is None else owned.step.own_records(records, self._group)
                owned.counts.filtered += len(records) - len(own)
                owned.worker.feed(own)
        for topic_partition, owned in self.owned.items():
            dispatcher = owned.worker.dispatcher
            if dispatcher is not None and (position := self._member.position(topic_partition)) is not None:
                if position < dispatcher.skips_to:
                    position = dispatcher.skips_to
                    self._member.seek(topic_partition, position)
                dispatcher.skip_to(position)

    def positions(self) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return the positions that have changed since they were committed."""
        positions = {topic_partition: owned.worker.position() for topic_partition, owned in self.all.items()}
        return {
            topic_partition: OffsetAndMetadata(*position)
            for topic_partition, position in positions.items()
            if position is not None
        }

    def committed(self, positions: Mapping[TopicPartition, OffsetAndMetadata]) -> None:
        """Record that the group has committed positions."""
        for topic_partition, owned in self.all.items():
            if topic_partition in positions:
                owned.worker.on_commit((positions[topic_partition].offset, positions[topic_partition].metadata))
