"""A consumer for a client without an SDK: this node is the group's member, and delivers the records one by one."""

import asyncio
from contextlib import suppress
from itertools import chain

from ottla.cluster.groups.consumer.host import PULL_PREFIX, HostNode
from ottla.cluster.messaging.consumers import overruns
from ottla.cluster.messaging.consumers.ack_ids import parse_ack_id
from ottla.cluster.messaging.consumers.assigned_partitions import AssignedPartitions
from ottla.cluster.messaging.consumers.consumer_options import ConsumerOptions
from ottla.cluster.messaging.consumers.consumer_rights import ConsumerRights
from ottla.cluster.messaging.consumers.consumer_state import ConsumerState
from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies
from ottla.cluster.messaging.consumers.group_member import HostedGroupMember
from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord, InFlightLimit, InFlightRecords
from ottla.cluster.messaging.consumers.leases import Leases
from ottla.cluster.messaging.consumers.nacks import STREAM_ENDED, NegativeAck
from ottla.cluster.messaging.consumers.offset_committer import OffsetCommitter
from ottla.cluster.messaging.consumers.outstanding_records import OutstandingRecords
from ottla.cluster.messaging.consumers.pause_timer import PauseTimer
from ottla.cluster.messaging.consumers.record_memory import RecordMemory
from ottla.cluster.security.caller import Caller
from ottla.common.concurrency import wait_for_futures
from ottla.kraft.metadata.group_config import NO_LIMITS, limits_of

LEAVE_MAX_WAIT_S = 1.0
"""How long a consumer without partitions waits for a slot to leave its group."""


class HostedConsumer:
    """Reads for one client from `run_consumer` until `leave`.

    `records` holds the client's records, `partitions` the group's assignment, and `commits` commits offsets. `changed`
    is set when there may be something to send to the client.
    """

    def __init__(
        self, node: ConsumerDependencies, caller: Caller, options: ConsumerOptions, memory: RecordMemory
    ) -> None:
        self._node = node
        self._options = options
        self.caller = caller
        self.group = options.subscription.group
        self._max_wait_s = 0.0
        """How long the client may still acknowledge its records after `leave`."""
        self._leaving: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Done after the first call of `leave`."""
        self.state = ConsumerState()
        self.changed = asyncio.Event()
        name = f"{node.rng.getrandbits(48):x}"
        node_id, broker_epoch = node.incarnation.node_id, node.incarnation.broker_epoch
        self.member_id = HostNode(node_id, broker_epoch).member_id(PULL_PREFIX * options.is_pulled + name)
        """The member's id in its group."""
        self._member = HostedGroupMember(
            node.groups, node.join_limiter, node.service_epoch, caller, self.member_id, options.subscription, node.rng
        )
        self.commits = OffsetCommitter(node.groups, caller, options.subscription.group, self._member, self.changed)
        self.limit = InFlightLimit(options.max_records, options.max_bytes)
        leases = Leases(asyncio.get_running_loop().time) if options.is_pulled else None
        self.records = OutstandingRecords(
            f"{node_id}-{name}",
            self.limit,
            memory,
            self.commits,
            self.changed,
            options.priorities,
            node.counters,
            leases,
        )
        self._rights = ConsumerRights(
            node.authorizer, node.metadata_view, caller, "Consume", options.subscription.group
        )
        self.partitions = AssignedPartitions(
            node, options, self._rights, self.member_id, self.commits, self.records, self.changed
        )
        self.pause = PauseTimer(node.clock, self.changed)
        self.pull_limits = NO_LIMITS
        """The group's settings. Only `PulledGroup` applies them."""
        self.follow_controls()

    def follow_controls(self) -> None:
        """Apply the group's pause, purge and limits as the newest metadata has them."""
        image = self._node.metadata_view.image
        control = image.group_controls.get(self.group)
        self.pause.follow(None if control is None else control.pause)
        self.partitions.follow_purges()
        if self._options.is_pulled:
            self.pull_limits = limits_of(image, self.group)
            self.changed.set()

    async def run_consumer(self) -> None:
        """Run until `leave`, or until the group refuses the consumer."""
        async with asyncio.TaskGroup() as tasks:
            self.partitions.open(tasks)
            heartbeats = tasks.create_task(self._member.run_heartbeats(self.partitions, self.state.fail))
            rounds = None if self._options.is_pulled else self._node.commit_rounds
            committing = tasks.create_task(self.commits.run_offset_commits(self.partitions.workers, rounds))
            try:
                await wait_for_futures((heartbeats, self._leaving), until_first=True)
                await self._leave_group(heartbeats)
            finally:
                committing.cancel()
                self.partitions.cancel_workers()

    async def _leave_group(self, heartbeats: asyncio.Task[None]) -> None:
        if not self.partitions:
            await self._node.join_limiter.end()
        was_member = not heartbeats.done()
        heartbeats.cancel()
        await wait_for_futures((heartbeats,))
        # A member without partitions may skip the leave request: the next member sweep removes it.
        must_leave = self.partitions or self._member.has_partitions
        with suppress(TimeoutError):
            async with self._node.join_limiter.turn(None if must_leave else LEAVE_MAX_WAIT_S):
                await self.partitions.stop_reading(max_wait_s=self._max_wait_s)
                if was_member:
                    await self._member.leave()

    def drain(self) -> None:
        """Deliver no more records. The client can still acknowledge those that it has."""
        self.state.apply_event("drain")
        self.records.return_held_record()
        self.changed.set()

    @property
    def hands_over_leases(self) -> bool:
        """Return whether its clients keep their records when it leaves, so that it need not wait for them."""
        return self._options.is_pulled

    def nack(self, nack: NegativeAck, max_deliveries: int = 0) -> None:
        """Apply a client's nack; 0 stands for the consumer's own limit. Raises InvalidRequestError."""
        delay_ms = nack.delay_ms(parse_ack_id(nack.ack_id).attempt, self._node.rng)
        self.records.nack(
            nack.ack_id,
            delay_ms,
            nack.reason,
            reject=nack.reject,
            postpone=nack.postpone,
            max_deliveries=max_deliveries,
        )

    def leave(self, max_wait_s: float) -> None:
        """Deliver no more records. Leave the group when all are settled, or after `max_wait_s`."""
        self.state.apply_event("leave")
        self.records.return_held_record()
        self.changed.set()
        self._max_wait_s = 0 if self.hands_over_leases else max_wait_s
        if not self._leaving.done():
            self._leaving.set_result(None)

    def abandon(self) -> None:
        """Leave the group because the client has disconnected.

        If deliveries are limited, its records count as delivered, unless it could not acknowledge them or this node
        has ended the stream itself.
        """
        if self._options.max_deliveries and self.state.phase in ("open", "draining"):
            self.records.abandon(STREAM_ENDED, may_give_up=True)
        self.leave(0)

    def processing_limit_ms(self) -> int:
        """Return how long a client that has set no limit may be silent with its present records."""
        records = self.records
        in_flight = chain.from_iterable(map(records.with_clients, records.partitions))
        return overruns.limit_after(records.last_failures(in_flight).values())

    def overrun(self, limit_ms: int) -> None:
        """Leave the group because the client has exceeded `processing_limit_ms`. Its records get more time."""
        if self.state.phase in ("open", "draining"):
            self.records.abandon(overruns.overrun(limit_ms), may_give_up=False)
        self.leave(0)

    def ended(self) -> None:
        """Release the records after `run_consumer`, and wake the client's stream."""
        self.state.apply_event("end")
        self.changed.set()
        self.records.release_records()
        self.pause.follow(None)

    def wake(self) -> None:
        """Send a heartbeat soon, because the coordinator has a change for this member."""
        self._member.wake()

    def confirm_membership(self) -> None:
        """Confirm the membership because the node has a lease again. Without partitions this is not urgent."""
        if self.partitions:
            self._member.wake()

    def check_rights(self) -> None:
        """Raise AuthorizationError if the client has lost a right for its group, its topics or its partitions."""
        if self._node.authorizer.enabled:
            assigned = (worker.source.topic for worker in self.partitions.workers)
            self._rights.require_again(chain(self._options.subscription.topics, assigned), self.partitions.changes)

    def take_records(self, max_bytes: int, max_records: int) -> list[DeliveredRecord]:
        """Return the next records, or none in a pause, after a drain or leave, and while the partitions may have been
        reassigned.
        """
        may_take = self._may_deliver and not self.pause.is_paused
        return self.records.take_records(max_bytes, max_records) if may_take else []

    def certain_partitions(self) -> list[InFlightRecords]:
        """Return the partitions that are read, or none while they may have been reassigned."""
        return list(self.records.partitions) if self._node.lease.holds and self._member.is_certain else []

    @property
    def _may_deliver(self) -> bool:
        return self.state.phase in ("open", "read-only") and self._node.lease.holds and self._member.is_certain

    @property
    def is_reading(self) -> bool:
        """Return whether the consumer has claimed all its partitions, and they are certainly its own."""
        return self._may_deliver and self.partitions.claimed == len(self.partitions.workers)

    @property
    def knows_all_leases(self) -> bool:
        """Return whether it has all partitions of its topics, with the leases that their last owner has handed over."""
        topics = filter(None, map(self._node.metadata_view.image.topic, self._options.subscription.topics))
        known = sum(partition.knows_its_jobs for partition in self.certain_partitions())
        return known >= sum(len(topic.partitions) for topic in topics)

    @property
    def is_exhausted(self) -> bool:
        """Return whether the consumer has read all its partitions, and has found no further record to deliver."""
        return self.is_reading and self.records.are_exhausted

    @property
    def is_settled(self) -> bool:
        """Return whether no record is outstanding and every acknowledgement is committed and reported."""
        commits = self.commits
        return not (commits.have_outcomes or commits.have_changed) and self.partitions.are_settled
