"""A group whose clients pull records. The coordinator is its only member and leases the records to the clients."""

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress

from ottla.cluster.messaging.consumers.consumer_options import ConsumerOptions
from ottla.cluster.messaging.consumers.hosted_consumer import HostedConsumer
from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord
from ottla.cluster.messaging.consumers.leases import Lease
from ottla.cluster.messaging.consumers.nacks import DEADLINE_MISSED, TOO_LARGE, NegativeAck
from ottla.cluster.messaging.consumers.record_too_large import record_exceeds_response
from ottla.cluster.messaging.log_access.lost_records import REPORT_AFTER_S
from ottla.cluster.security.caller import Caller
from ottla.common.concurrency import wait_for_event, wait_for_futures
from ottla.errors import ErrorCode, OttlaError

IDLE_S = 30.0
"""After this time without a pull, the group's partitions are released."""
WAITING_MAX = 10_000
"""Pulls of a group that may wait at a time. While so many wait, the group has no record for another one."""
TOO_LARGE_MAX = 8
"""Records that may wait for a client with a sufficient size limit. Others are redelivered later."""
TOO_LARGE_AGAIN_MS = 60_000
MAX_TOO_LARGE_PER_STEP = 100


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
    """Leases a consumer's records to clients, and redelivers those that are not acknowledged before their deadline."""

    def __init__(self, consumer: HostedConsumer, options: ConsumerOptions) -> None:
        self.options = options
        self.topics = options.subscription.topics
        self._consumer = consumer
        self._lock = asyncio.Lock()
        assert consumer.records.leases is not None
        self.leases = consumer.records.leases
        self.has_pulls = False
        """False while only acknowledgements have come, which do not say how the group is to be read."""
        self._set_aside: dict[str, DeliveredRecord] = {}
        """Records that were too large for a pull, or must be leased alone. The next pull that accepts the size of one
        gets only that one.
        """
        self._timeouts: dict[str, asyncio.Timeout] = {}
        self._waiting = 0
        self._pending_acks: dict[str, asyncio.Future[bool]] = {}
        self._may_have_records = asyncio.Event()
        self.closed = asyncio.Event()
        self._used_s = self._next_loss_error_s = asyncio.get_running_loop().time()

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

    async def pull(
        self,
        worker: Caller,
        pull_id: str,
        max_records: int,
        max_bytes: int,
        wait_s: float,
        deadline_s: float,
        max_deliveries: int = 0,
    ) -> Sequence[DeliveredRecord]:
        """Return the next records as soon as there are any, or none after `wait_s`.

        A record larger than `max_bytes` waits for a client that accepts it. Its key waits, too, and other keys
        continue. A repeated `pull_id` means that the previous response was lost, so its records are delivered again.
        `max_deliveries` applies to the nacks and the deadline of the returned records; 0 is no limit.

        Raises TooManyPullsError, RecordExceedsResponseError when nothing else is left after `wait_s`, and the error
        that prevents the group or one of its partitions from being read. Raises NotReadYetError instead of returning
        no records if there may be some.
        """
        self.has_pulls = True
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
                while not (records := self._next_unfinished(max_bytes, max_records, max_deliveries)):
                    if self._consumer.state.error is not None:
                        raise self._consumer.state.error
                    if self.is_over:
                        raise NotReadYetError(self.options.subscription.group)
                    self._may_have_records.clear()
                    await self._may_have_records.wait()
        except TimeoutError:
            self._require_exhausted(max_bytes)
            return []
        finally:
            self._waiting -= 1
            # A repeated call with the same id may be waiting already.
            if self._timeouts.get(pull_id) is timeout:
                del self._timeouts[pull_id]
            self._used_s = loop.time()
        terms = pull_id, deadline_s, max_deliveries, len(records) == 1, worker.principal, worker.host
        self.leases.grant([Lease(record.ack_id, *terms) for record in records], deadline_s)
        self._consumer.changed.set()
        return records

    def last_failures(self, records: Iterable[DeliveredRecord]) -> dict[str, str]:
        """Return why the previous deliveries of the records from `pull` have failed, by ack id."""
        return self._consumer.records.last_failures(records)

    def take_deleted(self) -> int:
        """Return how many records were deleted unread since the last call."""
        return self._consumer.records.take_deleted()

    def _require_exhausted(self, max_bytes: int) -> None:
        """Raise the reason why a pull has got no records, unless there are none."""
        for record in self._set_aside.values():
            if record.size > max_bytes:
                raise record_exceeds_response(record, record.size) from None
        if (refusal := self._consumer.partitions.refusal()) is not None:
            raise refusal from None
        if self._set_aside or not self._consumer.is_exhausted:
            raise NotReadYetError(self.options.subscription.group) from None

    def _next_unfinished(self, max_bytes: int, max_records: int, max_deliveries: int) -> Sequence[DeliveredRecord]:
        """Leave out the records that were acknowledged late, while they were being prepared for another client."""
        while records := self._next(max_bytes, max_records, max_deliveries):
            if unfinished := self._consumer.records.end_finished(records):
                return unfinished
        return ()

    def _next(self, max_bytes: int, max_records: int, max_deliveries: int) -> Sequence[DeliveredRecord]:
        consumer = self._consumer
        for ack_id, record in tuple(self._set_aside.items()):
            if not consumer.records.is_in_flight(record):
                del self._set_aside[ack_id]
            elif record.size <= max_bytes:
                return [self._set_aside.pop(ack_id)]
        for _ in range(MAX_TOO_LARGE_PER_STEP):
            records = consumer.take_records(max_bytes, max_records)
            if not records or records[0].size <= max_bytes:
                return self._isolate_suspects(records, max_deliveries) if records and max_deliveries else records
            self._set_aside[records[0].ack_id] = records[0]
            if len(self._set_aside) > TOO_LARGE_MAX:
                first = next(iter(self._set_aside))
                del self._set_aside[first]
                consumer.records.nack(first, TOO_LARGE_AGAIN_MS, TOO_LARGE, reject=False)
        asyncio.get_running_loop().call_soon(self._may_have_records.set)
        return []

    def _isolate_suspects(self, records: Sequence[DeliveredRecord], max_deliveries: int) -> Sequence[DeliveredRecord]:
        """Return the records for one pull, and set those aside that must be leased alone. Unlike on a stream, the other
        records need not wait for these, because other clients get them.
        """
        others = []
        for record in records:
            if record.attempt > 1 and self._consumer.records.must_be_leased_alone(record, max_deliveries):
                self._set_aside[record.ack_id] = record
            else:
                others.append(record)
        return others or [self._set_aside.pop(records[0].ack_id)]

    def return_unprocessed(self, pull_id: str, ack_ids: Iterable[str] = ()) -> None:
        """Return the records of a disconnected client to the group, and end the client's wait.

        Raises InvalidRequestError.

        Args:
            ack_ids: Records of an answer that did not reach the client.
        """
        limit = self._timeouts.pop(pull_id, None)
        if limit is not None and not limit.expired():
            limit.reschedule(asyncio.get_running_loop().time())
        for ack_id in (*self.leases.of_pull(pull_id), *ack_ids):
            if self.leases.end(ack_id):
                self._consumer.records.return_unprocessed(ack_id)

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

    async def acknowledge(self, ack_ids: Iterable[str]) -> Sequence[str]:
        """Acknowledge records and wait until that is committed.

        Returns the ids whose records are not finished by that. Raises InvalidRequestError.
        """
        unique_ids = list(dict.fromkeys(ack_ids))
        self._consumer.records.acknowledge(unique_ids)
        loop = asyncio.get_running_loop()
        for ack_id in unique_ids:
            self.leases.end(ack_id)
            if ack_id not in self._pending_acks:
                self._pending_acks[ack_id] = loop.create_future()
        lost = []
        for ack_id, future in [(ack_id, self._pending_acks[ack_id]) for ack_id in unique_ids]:
            if not future.done():
                # A repeated call waits for the same futures, so a cancelled call must not cancel them.
                await wait_for_futures([future])
            if not future.result():
                lost.append(ack_id)
        return lost

    def nack(self, nack: NegativeAck) -> None:
        """Redeliver a record later, or never with `reject` or at the limit of its lease. A late nack does nothing."""
        if (lease := self.leases.end(nack.ack_id)) is not None:
            self._consumer.nack(nack, lease.max_deliveries)

    def extend(self, ack_ids: Iterable[str]) -> Sequence[str]:
        """Renew the leases of these records. Returns the ids that are no longer leased."""
        return [ack_id for ack_id in ack_ids if not self.leases.extend(ack_id)]

    async def run_until_idle(self) -> None:
        """Run until no client has pulled for a while."""
        loop = asyncio.get_running_loop()
        consumer = self._consumer
        while not consumer.state.has_ended:
            consumer.changed.clear()
            self._may_have_records.set()
            self._resolve_acks()
            if consumer.state.is_leaving:
                # No client will acknowledge them.
                while self._set_aside:
                    consumer.records.return_unprocessed(self._set_aside.popitem()[0])
            now_s = loop.time()
            self._expire_leases()
            idle_at_s = self._used_s + IDLE_S
            is_idle = not self._waiting and not self.leases and now_s >= idle_at_s
            if is_idle and not consumer.state.is_leaving:
                # Only once: each call sets `changed`, and this loop would never wait again.
                consumer.leave(0)
            next_s = min(self.leases.next_deadline_s or idle_at_s, idle_at_s)
            if not await wait_for_event(consumer.changed, max(next_s - now_s, 1.0 if next_s == idle_at_s else 0.0)):
                continue
        self._resolve_acks()

    def hand_over(self) -> None:
        """Lease nothing more, and leave the leases to the group's next instance, here or at another coordinator."""
        self._consumer.leave(0)
        self._may_have_records.set()

    def close(self) -> None:
        """End all waits after `run_until_idle` and release the partitions."""
        if not self.is_over:
            self._consumer.leave(0)
        self._may_have_records.set()
        for future in self._pending_acks.values():
            if not future.done():
                future.set_result(False)
        self.closed.set()

    def _resolve_acks(self) -> None:
        acked, lost = self._consumer.commits.take_outcomes()
        for ack_ids, is_committed in ((acked, True), (lost, False)):
            for ack_id in ack_ids:
                future = self._pending_acks.pop(ack_id, None)
                if future is not None and not future.done():
                    future.set_result(is_committed)

    def _expire_leases(self) -> None:
        """Redeliver records whose lease has expired, or give them up."""
        for lease in self.leases.end_expired():
            if lease.max_deliveries:
                self._consumer.records.miss_deadline(lease.ack_id, lease.max_deliveries, alone=lease.alone)
            else:
                # The record may return forever. Nacks move it to the retry log, so the group can commit beyond it.
                self._consumer.records.nack(lease.ack_id, 0, DEADLINE_MISSED, reject=False)
