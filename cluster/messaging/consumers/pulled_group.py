"""A group whose clients pull records. The coordinator is its only member and leases the records to the clients."""

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress

from ottla.cluster.messaging.consumers.consumer_options import ConsumerOptions
from ottla.cluster.messaging.consumers.hosted_consumer import HostedConsumer
from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord
from ottla.cluster.messaging.consumers.pull_limiter import PullLimiter
from ottla.cluster.messaging.consumers.pull_messages import Receive
from ottla.cluster.messaging.consumers.pulled_jobs import PulledJobs
from ottla.cluster.messaging.consumers.record_too_large import record_exceeds_response
from ottla.cluster.messaging.log_access.lost_records import REPORT_AFTER_S
from ottla.common.concurrency import wait_for_event
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.group_config import NO_LIMITS
from ottla.retries.core.partition_work import QueueLimit

IDLE_S = 30.0
"""After this time without a pull, the group's partitions are released."""
TICK_S = 0.001
"""The resolution of the event loop's timers. A shorter wait could end before the time has advanced."""
WAITING_MAX = 10_000
"""Pulls of a group that may wait at a time. While so many wait, the group has no record for another one."""


class TooManyPullsError(OttlaError):
    """Too many pulls of this group are waiting."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True
    retry_after_ms = 1000


class NotReadYetError(OttlaError):
    """It is not known yet whether the group has records."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True

    def __init__(self, group: str) -> None:
        super().__init__(f"not all partitions of group {group} could be read yet: try again")


class PulledGroup:
    """Lets pulls wait for the `jobs`, keeps the time for them, and leaves the group when it is idle."""

    def __init__(self, consumer: HostedConsumer, options: ConsumerOptions) -> None:
        self.options = options
        self.topics = options.subscription.topics
        self._consumer = consumer
        self._lock = asyncio.Lock()
        """The waiting pulls queue here, so that a new record wakes only the first."""
        self.has_pulls = False
        """False while only acknowledgements have come, which do not say how the group is to be read."""
        self._timeouts: dict[str, asyncio.Timeout] = {}
        """Those of the waiting pulls, by their ids."""
        self._waiting = 0
        """The pulls that hold `_lock` or wait for it. `_timeouts` lacks those whose wait has been ended."""
        self._may_have_records = asyncio.Event()
        """Wakes the first pull, and acknowledgements that wait for a takeover."""
        self.jobs = PulledJobs(consumer, self._may_have_records.set)
        self.leases = self.jobs.leases
        self.closed = asyncio.Event()
        """Set when the partitions are released."""
        self._used_s = asyncio.get_running_loop().time()
        """When the last pull has ended."""
        self._next_loss_error_s = self._used_s
        """Until this time, lost records of one partition keep no pull from the other partitions."""
        self._limiter = PullLimiter()

    @property
    def is_over(self) -> bool:
        """Return whether the group needs a new instance."""
        return self._consumer.state.has_ended or self._consumer.state.is_leaving

    @property
    def idle_in_s(self) -> float | None:
        """Return when `run_until_idle` leaves the group unless a client calls; None while a pull waits."""
        idle_at_s = max(self._used_s + IDLE_S, self.leases.last_deadline_s)
        return None if self._waiting else max(idle_at_s - asyncio.get_running_loop().time(), 0.0)

    def set_start(self, *, latest: bool) -> None:
        """Choose where the group starts in partitions without a committed offset that it is assigned from now on."""
        self._consumer.partitions.latest = latest

    async def pull(self, request: Receive, wait_s: float) -> Sequence[DeliveredRecord]:
        """Return the next records as soon as there are any, or none after `wait_s`.

        A record larger than `max_bytes` waits for a client that accepts it. Its key waits, too, and other keys
        continue. A repeated `pull_id` means that the previous response was lost, so its records are delivered again.

        Raises TooManyPullsError, RecordExceedsResponseError when nothing else is left after `wait_s`, and the error
        that prevents the group or one of its partitions from being read. Raises NotReadYetError instead of returning
        no records if there may be some.
        """
        self.has_pulls, pull_id = True, request.pull_id
        self.return_unprocessed(pull_id)
        if self._waiting >= WAITING_MAX:
            raise TooManyPullsError(f"{self._waiting} pulls of this group are already waiting: try again later")
        loop = asyncio.get_running_loop()
        if (loss := self._consumer.partitions.lost.error()) is not None and loop.time() >= self._next_loss_error_s:
            # The other partitions may always have records.
            self._next_loss_error_s = loop.time() + REPORT_AFTER_S
            raise loss
        self._waiting += 1
        timeout = self._timeouts[pull_id] = asyncio.timeout(wait_s)
        try:
            async with timeout, self._lock:
                while not (records := self._lease(request)):
                    if self._consumer.state.error is not None:
                        raise self._consumer.state.error
                    if self.is_over:
                        raise NotReadYetError(self.options.subscription.group)
                    await self._until_it_may_have_records()
        except TimeoutError:
            self._require_exhausted(request.max_bytes)
            return []
        finally:
            self._waiting -= 1
            # A repeated call with the same id may be waiting already.
            if self._timeouts.get(pull_id) is timeout:
                del self._timeouts[pull_id]
            self._used_s = loop.time()
        self._consumer.changed.set()
        return records

    def _lease(self, request: Receive) -> Sequence[DeliveredRecord]:
        consumer, limits = self._consumer, self._consumer.pull_limits
        if consumer.pause.is_paused:
            return ()
        if limits == NO_LIMITS:
            return self.jobs.lease(request, request.max_records)
        limiter, now_s = self._limiter, asyncio.get_running_loop().time()
        limiter.note_takeover(now_s, is_complete=consumer.knows_all_leases)
        records = self.jobs.lease(request, limiter.room(limits, len(self.leases), request.max_records, now_s))
        limiter.note_leased(limits, len(records), now_s)
        return records

    async def _until_it_may_have_records(self) -> None:
        self._may_have_records.clear()
        if self._consumer.pull_limits == NO_LIMITS or self._consumer.pause.is_paused:
            await self._may_have_records.wait()
            return
        now_s = asyncio.get_running_loop().time()
        check_s = self._limiter.next_check_s(now_s)
        await wait_for_event(self._may_have_records, None if check_s is None else max(check_s - now_s, TICK_S))

    @property
    def reached_limit(self) -> QueueLimit | None:
        """Return which of the group's own limits holds jobs back."""
        return self._limiter.reached(self._consumer.pull_limits, len(self.leases), asyncio.get_running_loop().time())

    @property
    def _is_held_back(self) -> bool:
        """Return whether a pull may get nothing because of a pause or a limit, even if there are jobs."""
        return self._consumer.is_reading and (self._consumer.pause.is_paused or self.reached_limit is not None)

    def last_failures(self, records: Iterable[DeliveredRecord]) -> dict[str, str]:
        """Return why the previous deliveries of the records from `pull` have failed, by ack id."""
        return self._consumer.records.last_failures(records)

    def take_deleted(self) -> int:
        """Return how many records were deleted unread since the last call."""
        return self._consumer.records.take_deleted()

    def _require_exhausted(self, max_bytes: int) -> None:
        """Raise the reason why a pull has got no records, unless there are none or they are held back."""
        if self._is_held_back and self._consumer.partitions.refusal() is None:
            return
        for record in self.jobs.set_aside.values():
            if record.size > max_bytes:
                raise record_exceeds_response(record, record.size) from None
        if (refusal := self._consumer.partitions.refusal()) is not None:
            raise refusal from None
        if self.jobs.set_aside or not self._consumer.is_exhausted:
            raise NotReadYetError(self.options.subscription.group) from None

    def return_unprocessed(self, pull_id: str, ack_ids: Iterable[str] = ()) -> None:
        """Return the records of a disconnected client to the group, and end the client's wait.

        Raises InvalidRequestError.

        Args:
            ack_ids: Records of an answer that did not reach the client.
        """
        limit = self._timeouts.pop(pull_id, None)
        if limit is not None and not limit.expired():
            limit.reschedule(asyncio.get_running_loop().time())
        self.jobs.return_unprocessed((*self.leases.of_pull(pull_id), *ack_ids))

    def can_settle(self, ack_ids: Iterable[str]) -> bool:
        """Return whether the group knows what has become of these deliveries, and can still commit their results."""
        return not self.is_over and self._consumer.records.can_settle(ack_ids)

    async def until_it_can_settle(self, ack_ids: Sequence[str], max_wait_s: float) -> None:
        """Wait until the partitions of these ids are taken over. Raises NotReadYetError, and the errors of `pull`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(max_wait_s):
                while not self.is_over and not self.can_settle(ack_ids):
                    self._may_have_records.clear()
                    await self._may_have_records.wait()
        if not self.can_settle(ack_ids):
            refusal = self._consumer.state.error or self._consumer.partitions.refusal()
            raise refusal or NotReadYetError(self.options.subscription.group)

    async def run_until_idle(self) -> None:
        """Run until no client has pulled for a while."""
        loop = asyncio.get_running_loop()
        consumer = self._consumer
        while not consumer.state.has_ended:
            consumer.changed.clear()
            self._may_have_records.set()
            self.jobs.confirm_acks()
            if consumer.state.is_leaving:
                self.jobs.return_set_aside()
            elif self.jobs.set_aside:
                self.jobs.drop_obsolete()
            await self.jobs.expire_leases()
            now_s = loop.time()
            idle_at_s = self._used_s + IDLE_S
            is_idle = not self._waiting and not self.leases and now_s >= idle_at_s
            if is_idle and not consumer.state.is_leaving:
                # Only once: each call sets `changed`, and this loop would never wait again.
                consumer.leave(0)
            deadline_s = self.leases.next_deadline_s
            if deadline_s is not None and deadline_s < idle_at_s:
                wait_s = max(deadline_s - now_s, 0.0)
            else:
                # The idle time may be over while pulls or leases keep the group open.
                wait_s = max(idle_at_s - now_s, 1.0)
            await wait_for_event(consumer.changed, wait_s)
        self.jobs.confirm_acks()

    def hand_over(self) -> None:
        """Lease nothing more, and leave the leases to the group's next instance, here or at another coordinator."""
        self._consumer.leave(0)
        self._may_have_records.set()

    def close(self) -> None:
        """End all waits after `run_until_idle` and release the partitions."""
        if not self.is_over:
            self._consumer.leave(0)
        self._may_have_records.set()
        self.jobs.lose_acks()
        self.closed.set()
