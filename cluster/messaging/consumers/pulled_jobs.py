"""The life of a pulled job, from the moment at which the retry engine lets it run.

    state      event                                  next state  method
    ---------  -------------------------------------  ----------  ------------------------------------------
    queued     a pull takes it                        leased      lease
    queued     it is too large for that pull, or      set aside   lease
               must be leased alone
    queued     a trim deletes it, and it has no copy  dropped     the engine
    queued     a purge has it                         dropped     the engine
    set aside  a pull accepts its size                leased      lease
    set aside  more than TOO_LARGE_MAX are set aside  failed      lease
    set aside  a trim deletes it, or a purge has it   dropped     lease, drop_obsolete
    set aside  the member leaves                      queued      return_set_aside
    leased     extend                                 leased      extend
    leased     the response was lost                  queued      return_unprocessed
    leased     nack or reject                         failed      nack
    leased     its deadline passes                    failed      expire_leases
    leased     the partition moves                    moving      InFlightRecords.drain
    moving     the next owner serves Pull             leased      InFlightRecords._resume_leases
    moving     otherwise, its deadline passes         queued      the next owner's engine
    failed     its delay is over                      queued      the engine
    failed     a purge has it                         dropped     the engine
    failed     it was rejected, or is at its limit    given up    the engine
    leased     ack                                    committing  acknowledge
    any other  a late ack                             committing  acknowledge, unless the job is given up
    committing a commit covers it                     finished    confirm_acks
    committing the partition is lost before that      queued      confirm_acks, lose_acks

Each state has one owner. The engine has the jobs that are queued or have failed (`ottla/retries/core/engine.py`), the
retry log those that are moving (`leases.py`), and `PulledJobs` the others. A job that is set aside or leased is also in
flight (`in_flight_records.py`), so its key waits. After a late ack, the key also waits for a newer lease to end.

Every other event changes nothing: a nack or an extension without a lease has come too late. If the node crashes, all
jobs that are not finished, given up or moving are queued at the next one.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.messaging.consumers.hosted_consumer import HostedConsumer
from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord
from ottla.cluster.messaging.consumers.leases import Lease
from ottla.cluster.messaging.consumers.nacks import DEADLINE_MISSED, TOO_LARGE, NegativeAck
from ottla.cluster.messaging.consumers.pull_messages import Receive
from ottla.common.concurrency import wait_for_futures

TOO_LARGE_MAX = 8
"""Records that may wait for a client with a sufficient size limit. Others are redelivered later."""
TOO_LARGE_AGAIN_MS = 60_000
MAX_TOO_LARGE_PER_STEP = 100


class PulledJobs:
    """Makes the transitions of the table for all jobs of a group."""

    def __init__(self, consumer: HostedConsumer, look_again: Callable[[], None]) -> None:
        """`look_again` wakes the waiting pulls."""
        self._consumer = consumer
        self._records = consumer.records
        self._look_again = look_again
        assert consumer.records.leases is not None, "only a consumer for Pull has jobs to lease"
        self.leases = consumer.records.leases
        self.set_aside: dict[str, DeliveredRecord] = {}
        """By ack id, the oldest first. The next pull that accepts the size of one gets only that one."""
        self._committing: dict[str, asyncio.Future[bool]] = {}
        """By ack id. The result says whether the acknowledgement has finished the job."""

    def lease(self, request: Receive, max_records: int) -> Sequence[DeliveredRecord]:
        """Lease the next records to a pull, if there are any. The group's limits may allow fewer than it wants."""
        while max_records and (records := self._next(request, max_records)):
            # A late ack may have finished some while they were being prepared for another client.
            if records := self._records.end_finished(records):
                self._grant(request, records)
                return records
        return ()

    def _grant(self, request: Receive, records: Sequence[DeliveredRecord]) -> None:
        duration_s, worker = request.deadline_ms / 1000, request.caller
        leases = [
            Lease(
                record.ack_id,
                request.pull_id,
                duration_s,
                request.max_deliveries,
                alone=len(records) == 1,
                principal=worker.principal,
                host=worker.host,
            )
            for record in records
        ]
        self.leases.grant(leases, duration_s)

    def _next(self, request: Receive, max_records: int) -> Sequence[DeliveredRecord]:
        max_bytes, max_deliveries = request.max_bytes, request.max_deliveries
        self.drop_obsolete()
        for ack_id, record in self.set_aside.items():
            if record.size <= max_bytes:
                return [self.set_aside.pop(ack_id)]
        for _ in range(MAX_TOO_LARGE_PER_STEP):
            records = self._consumer.take_records(max_bytes, max_records)
            if not records or records[0].size <= max_bytes:
                return self._isolate_suspects(records, max_deliveries) if records and max_deliveries else records
            self._put_aside(records[0])
            if len(self.set_aside) > TOO_LARGE_MAX:
                first = next(iter(self.set_aside))
                del self.set_aside[first]
                self._records.nack(first, TOO_LARGE_AGAIN_MS, TOO_LARGE, reject=False)
        asyncio.get_running_loop().call_soon(self._look_again)
        return []

    def _isolate_suspects(self, records: Sequence[DeliveredRecord], max_deliveries: int) -> Sequence[DeliveredRecord]:
        """Return the records for one pull, and set those aside that must be leased alone. Unlike on a stream, the other
        records need not wait for these, because other clients get them.
        """
        others = []
        for record in records:
            if record.attempt > 1 and self._records.must_be_leased_alone(record, max_deliveries):
                self._put_aside(record)
            else:
                others.append(record)
        return others or [self.set_aside.pop(records[0].ack_id)]

    def _put_aside(self, record: DeliveredRecord) -> None:
        assert record.ack_id not in self.leases, f"{record.ack_id} is leased"
        self.set_aside[record.ack_id] = record

    def drop_obsolete(self) -> None:
        """Drop the jobs that are set aside, and were finished, deleted or purged meanwhile."""
        for ack_id, record in tuple(self.set_aside.items()):
            if self._records.end_if_obsolete(record):
                del self.set_aside[ack_id]

    def return_set_aside(self) -> None:
        """Queue the jobs that are set aside, because the member leaves and no client will acknowledge them."""
        while self.set_aside:
            self._records.return_unprocessed(self.set_aside.popitem()[0])

    def extend(self, ack_ids: Iterable[str]) -> Sequence[str]:
        """Renew the leases of these records. Returns the ids that are no longer leased."""
        return [ack_id for ack_id in ack_ids if not self.leases.extend(ack_id)]

    def return_unprocessed(self, ack_ids: Iterable[str]) -> None:
        """Queue leased jobs that their client never received. This does not count as a delivery."""
        for ack_id in ack_ids:
            lease = self.leases.end(ack_id)
            if lease is not None:
                self._records.return_unprocessed(ack_id)

    def nack(self, nack: NegativeAck) -> None:
        """Redeliver a record later, or never with `reject` or at the limit of its lease."""
        lease = self.leases.end(nack.ack_id)
        if lease is not None:
            self._consumer.nack(nack, lease.max_deliveries)

    async def expire_leases(self) -> None:
        """Redeliver records whose lease has expired, or give them up. 100,000 may have the same deadline."""
        async for lease in in_slices(self.leases.end_expired()):
            if lease.max_deliveries:
                self._records.miss_deadline(lease.ack_id, lease.max_deliveries, alone=lease.alone)
            else:
                # The record may return forever. Nacks move it to the retry log, so the group can commit beyond it.
                self._records.nack(lease.ack_id, 0, DEADLINE_MISSED, reject=False)

    async def acknowledge(self, ack_ids: Iterable[str]) -> Sequence[str]:
        """Acknowledge records and wait until that is committed.

        Returns the ids whose records are not finished by that. Raises InvalidRequestError.
        """
        unique_ids = list(dict.fromkeys(ack_ids))
        self._records.acknowledge(unique_ids)
        loop = asyncio.get_running_loop()
        for ack_id in unique_ids:
            self.leases.end(ack_id)
            if ack_id not in self._committing:
                self._committing[ack_id] = loop.create_future()
        lost = []
        for ack_id, future in [(ack_id, self._committing[ack_id]) for ack_id in unique_ids]:
            if not future.done():
                # A repeated call waits for the same futures, so a cancelled call must not cancel them.
                await wait_for_futures([future])
            if not future.result():
                lost.append(ack_id)
        return lost

    def confirm_acks(self) -> None:
        """Answer the acknowledgements whose commits have succeeded or failed."""
        acked, lost = self._consumer.commits.take_outcomes()
        for ack_ids, is_committed in ((acked, True), (lost, False)):
            for ack_id in ack_ids:
                if (future := self._committing.pop(ack_id, None)) is not None:
                    future.set_result(is_committed)

    def lose_acks(self) -> None:
        """Answer the remaining acknowledgements, because nothing more is committed."""
        while self._committing:
            self._committing.popitem()[1].set_result(False)
