"""All consumers that this node runs for its clients."""

import asyncio
from collections.abc import Coroutine, Iterable, Sequence
from typing import Any

from ottla.cluster.messaging.consumers.consumer_options import ConsumerOptions
from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies
from ottla.cluster.messaging.consumers.hosted_consumer import HostedConsumer
from ottla.cluster.messaging.consumers.record_memory import RecordMemory
from ottla.cluster.messaging.log_access.dependencies import NotServingError
from ottla.cluster.security.caller import Caller
from ottla.common.callbacks import Callbacks
from ottla.common.node_log import get_logger
from ottla.kraft.metadata.image import MetadataImage, changed_configs
from ottla.kraft.metadata.records import ResourceType

log = get_logger("consumers")

GRACE_S = 1.0


class ConsumerRegistry:
    """Runs consumers until they have left their groups. Their clients need not wait for that."""

    def __init__(self, dependencies: ConsumerDependencies, records_bytes: int) -> None:
        self._dependencies = dependencies
        self.record_memory = RecordMemory(records_bytes)
        """The memory for the records of all consumers."""
        self._consumers: dict[str, HostedConsumer] = {}
        """By member id, from `open` until the consumer has left its group."""
        self._tasks: asyncio.TaskGroup | None = None
        """None unless `run_consumers` runs."""
        dependencies.service_epoch.on_begin.add(self._confirm_memberships)
        self._left = asyncio.Event()
        """Wakes `close` when a consumer has left, or when waiting has become useless."""
        self._grace: asyncio.TimerHandle | None = None
        """Calls `_give_up` unless this node's lease returns in time."""
        self._has_given_up = False
        """Whether this node has been without its lease for GRACE_S."""
        self.is_closing = False
        """Whether this node is stopping and accepts no new clients."""
        self._streams_have_left = False
        """Whether `close` has ended all consumers but those of Pull. From then on, Pull gets no new one either."""
        self.on_close: Callbacks[()] = Callbacks()

    async def run_consumers(self) -> None:
        """Run consumers until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            self._tasks = tasks
            try:
                await self._dependencies.service_epoch.run_epochs()
            finally:
                self._tasks = None

    def supervise(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        """Run a background task for consumers. Raises NotServingError.

        An unexpected exception ends only this task, and is logged with `name`, such as that of a member or a group.
        """
        if self._tasks is None:
            work.close()
            raise NotServingError("this node is not ready for consumers: try another one")
        task = self._tasks.create_task(self._log_failure(work, name))
        # A task that is cancelled before its first step never awaits the work.
        task.add_done_callback(lambda _: work.close())
        return task

    async def _log_failure(self, work: Coroutine[Any, Any, None], name: str) -> None:
        try:
            await work
        except Exception:
            log.exception("a consumer failed", consumer=name)

    def new_id(self) -> str:
        """Return an id that is unique over all nodes and restarts."""
        return f"{self._dependencies.rng.getrandbits(96):x}"

    def open(self, caller: Caller, options: ConsumerOptions) -> HostedConsumer:
        """Start a consumer, which reads until its `leave`. Raises NotServingError."""
        if self._streams_have_left or not options.is_pulled:
            self.check_open()
        if not self._dependencies.lease.in_service:
            raise NotServingError("this node has no lease from its cluster: try another one")
        consumer = HostedConsumer(self._dependencies, caller, options, self.record_memory)
        self.supervise(self._run(consumer), consumer.member_id)
        self._consumers[consumer.member_id] = consumer
        return consumer

    def check_open(self) -> None:
        """Raise NotServingError when this node is about to stop."""
        if self.is_closing:
            raise NotServingError("this node is stopping: try another one")

    async def _run(self, consumer: HostedConsumer) -> None:
        try:
            await consumer.run_consumer()
        finally:
            consumer.ended()
            del self._consumers[consumer.member_id]
            self._left.set()

    def service_changed(self, serves: bool) -> None:
        """Start or suspend deliveries when this node gains or loses its lease.

        Without a lease, other consumers may own the partitions, so nothing is delivered. A node that was only busy
        renews its lease soon, and then thousands of streams need not be reopened.
        """
        self._dependencies.service_epoch.service_changed(serves)
        if self._grace is not None:
            self._grace.cancel()
        if serves:
            self._has_given_up = False
        else:
            self._grace = asyncio.get_running_loop().call_later(GRACE_S, self._give_up)

    def _give_up(self) -> None:
        self._has_given_up = True
        self._left.set()
        for consumer in tuple(self._consumers.values()):
            consumer.state.fail(NotServingError("this node has lost its cluster: open the stream on another node"))
            consumer.leave(0)

    def _confirm_memberships(self) -> None:
        for consumer in self._consumers.values():
            consumer.confirm_membership()

    def metadata_changed(self, old: MetadataImage, new: MetadataImage) -> None:
        """Have consumers follow the controls of their groups. A change of a partition can void the mark of a purge."""
        groups = set(changed_configs(old.configs, new.configs)[ResourceType.GROUP])
        if old.group_controls is not new.group_controls or old.topics_by_id is not new.topics_by_id:
            groups.update(old.group_controls, new.group_controls)
        for consumer in self._consumers.values() if groups else ():
            if consumer.group in groups:
                consumer.follow_controls()

    def wake(self, member_ids: Iterable[str]) -> None:
        """Wake members because their coordinator has news for them."""
        for member_id in member_ids:
            consumer = self._consumers.get(member_id)
            if consumer is not None:
                consumer.wake()

    def consumers_of(self, group: str | None) -> list[HostedConsumer]:
        """Return the consumers of one group, or with None all."""
        return [consumer for consumer in self._consumers.values() if group in (None, consumer.group)]

    def has(self, member_id: str) -> bool:
        """Return whether a consumer runs here and has not left its group."""
        return member_id in self._consumers

    async def close(self, max_wait_s: float) -> None:
        """Make all consumers leave their groups; each has `max_wait_s` to acknowledge its outstanding records.

        New consumers are refused meanwhile. Otherwise a client that keeps pulling would prevent this node from
        stopping. But those that hand over their leases need only a moment, so they serve until the others have left:
        no other node can lease their records while this one is the coordinator.
        """
        self.is_closing = True
        self.on_close.run()
        await self._end([each for each in self._consumers.values() if not each.hands_over_leases], max_wait_s)
        self._streams_have_left = True
        await self._end(tuple(self._consumers.values()), max_wait_s)

    async def _end(self, consumers: Sequence[HostedConsumer], max_wait_s: float) -> None:
        for consumer in consumers:
            consumer.leave(max_wait_s)
        for consumer in consumers:
            # A node that has lost its cluster would wait for the timeouts of commits that cannot succeed.
            while self.has(consumer.member_id) and not self._has_given_up:
                self._left.clear()
                await self._left.wait()
