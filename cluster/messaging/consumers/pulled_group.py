"""A group whose clients pull records. The coordinator is its only member and leases the records to the clients."""

import asyncio
from collections import OrderedDict
from collections.abc import Iterable, Sequence
from heapq import heapify, heappop, heappush

from ottla.cluster.messaging.consumers.consumer_options import ConsumerOptions
from ottla.cluster.messaging.consumers.hosted_consumer import HostedConsumer
from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord
from ottla.cluster.messaging.consumers.record_too_large import record_exceeds_response
from ottla.errors import ErrorCode, OttlaError

IDLE_S = 30.0
"""After this time without a pull, the group's partitions are released."""
WAITING_MAX = 10_000
"""Pulls of a group that may wait at a time."""
ANSWERS_KNOWN = 10_000
"""The number of recent answers whose records can be returned by `pull_id`."""


TOO_LARGE_MAX = 8
"""Records that may wait for a client with a sufficient size limit. Others are redelivered later."""
TOO_LARGE_AGAIN_MS = 60_000
MAX_TOO_LARGE_PER_STEP = 100


class TooManyPullsError(OttlaError):
    """Too many pulls of this group are waiting."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True
    retry_after_ms = 1000


class PulledGroup:
    """Leases a consumer's records to clients, and redelivers those that are not acknowledged before their deadline."""

    def __init__(self, consumer: HostedConsumer, options: ConsumerOptions) -> None:
        self.options = options
        self.topics = options.subscription.topics
        self._consumer = consumer
        self._turn = asyncio.Lock()
        self._deadlines: list[tuple[float, str]] = []
        self._leased: dict[str, tuple[float, float]] = {}
        self._too_large: dict[str, DeliveredRecord] = {}
        self._limits: dict[str, asyncio.Timeout] = {}
        self._answers: OrderedDict[str, Sequence[str]] = OrderedDict()
        self._waiting = 0
        self._asked: dict[str, asyncio.Future[bool]] = {}
        self._more = asyncio.Event()
        self.closed = asyncio.Event()
        self._used_s = asyncio.get_running_loop().time()

    @property
    def is_over(self) -> bool:
        """Return whether the group needs a new instance."""
        return self._consumer.state.has_ended or self._consumer.state.is_leaving

    async def pull(
        self, pull_id: str, max_records: int, max_bytes: int, wait_s: float, deadline_s: float
    ) -> Sequence[DeliveredRecord]:
        """Return the next records as soon as there are any, or none after `wait_s`.

        A record larger than `max_bytes` waits for a client that accepts it. Its key waits, too, and other keys
        continue.

        pull_id: if it is repeated, the previous answer was lost, and its records are delivered again. Raises
        TooManyPullsError, RecordExceedsResponseError when nothing else is left after `wait_s`, and the error that
        prevents the group or one of its partitions from being read.
        """
        self.return_unprocessed(pull_id)
        if self._waiting >= WAITING_MAX:
            raise TooManyPullsError(f"{self._waiting} pulls of this group are already waiting: try again later")
        self._waiting += 1
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(wait_s) as self._limits[pull_id], self._turn:
                while not (found := self._next(max_bytes, max_records)):
                    if self._consumer.state.error is not None:
                        raise self._consumer.state.error
                    if self.is_over:
                        return []
                    self._more.clear()
                    await self._more.wait()
        except TimeoutError:
            for each in self._too_large.values():
                raise record_exceeds_response(each, each.size) from None
            if (refusal := self._consumer.partitions.refusal()) is not None:
                raise refusal from None
            return []
        finally:
            self._waiting -= 1
            self._limits.pop(pull_id, None)
            self._used_s = loop.time()
        for each in found:
            self._lease(each.ack_id, deadline_s)
        self._answers[pull_id] = [each.ack_id for each in found]
        if len(self._answers) > ANSWERS_KNOWN:
            self._answers.popitem(last=False)
        return found

    def _next(self, max_bytes: int, max_records: int) -> Sequence[DeliveredRecord]:
        consumer = self._consumer
        for ack_id, each in tuple(self._too_large.items()):
            if not consumer.records.is_in_flight(each):
                del self._too_large[ack_id]
            elif each.size <= max_bytes:
                return [self._too_large.pop(ack_id)]
        for _ in range(MAX_TOO_LARGE_PER_STEP):
            records = consumer.take_records(max_bytes, max_records)
            if not records or records[0].size <= max_bytes:
                return records
            self._too_large[records[0].ack_id] = records[0]
            if len(self._too_large) > TOO_LARGE_MAX:
                first = next(iter(self._too_large))
                del self._too_large[first]
                consumer.records.nack(first, TOO_LARGE_AGAIN_MS, reject=False)
        asyncio.get_running_loop().call_soon(self._more.set)
        return []

    def return_unprocessed(self, pull_id: str, ack_ids: Iterable[str] = ()) -> None:
        """Return the records of a disconnected client to the group, and end the client's wait.

        ack_ids: records of an answer that did not reach the client. Raises InvalidRequestError.
        """
        limit = self._limits.pop(pull_id, None)
        if limit is not None and not limit.expired():
            limit.reschedule(asyncio.get_running_loop().time())
        for each in (*self._answers.pop(pull_id, ()), *ack_ids):
            if self._leased.pop(each, None) is not None:
                self._consumer.records.return_unprocessed(each)

    def _lease(self, ack_id: str, for_s: float) -> None:
        until_s = asyncio.get_running_loop().time() + for_s
        self._leased[ack_id] = until_s, for_s
        heappush(self._deadlines, (until_s, ack_id))
        if len(self._deadlines) > 2 * len(self._leased):
            # Most entries belong to settled or renewed leases, and their deadlines may be hours away.
            self._deadlines = [(deadline_s, leased_id) for leased_id, (deadline_s, _) in self._leased.items()]
            heapify(self._deadlines)
        self._consumer.changed.set()

    async def acknowledge(self, ack_ids: Iterable[str]) -> Sequence[str]:
        """Acknowledge records and wait until that is committed.

        Returns the ids that came too late. Raises InvalidRequestError.
        """
        wanted = list(dict.fromkeys(ack_ids))
        self._consumer.records.acknowledge(wanted)
        loop = asyncio.get_running_loop()
        for each in wanted:
            self._leased.pop(each, None)
            if each not in self._asked:
                self._asked[each] = loop.create_future()
        asked = [self._asked[each] for each in wanted]
        # A repeated call waits for the same futures, so a cancelled call must not cancel them.
        kept = [await asyncio.shield(future) for future in asked]
        return [each for each, is_kept in zip(wanted, kept, strict=True) if not is_kept]

    def nack(self, ack_id: str, after_ms: int, *, reject: bool) -> None:
        """Redeliver a record after `after_ms`, or never with `reject`."""
        self._leased.pop(ack_id, None)
        self._consumer.records.nack(ack_id, after_ms, reject=reject)

    def extend(self, ack_ids: Iterable[str]) -> Sequence[str]:
        """Renew the leases of these records. Returns the ids that are no longer leased."""
        lost = []
        for each in ack_ids:
            found = self._leased.get(each)
            if found is None:
                lost.append(each)
            else:
                self._lease(each, found[1])
        return lost

    async def run_until_idle(self) -> None:
        """Run until no client has pulled for a while."""
        loop = asyncio.get_running_loop()
        consumer = self._consumer
        while not consumer.state.has_ended:
            consumer.changed.clear()
            self._more.set()
            self._resolve_acks()
            if consumer.state.is_leaving:
                # No client will acknowledge them.
                while self._too_large:
                    consumer.records.return_unprocessed(self._too_large.popitem()[0])
            now_s = loop.time()
            self._take_back(now_s)
            idle_at_s = self._used_s + IDLE_S
            is_idle = not self._waiting and not self._leased and now_s >= idle_at_s
            if is_idle and not consumer.state.is_leaving:
                # Only once: each call sets `changed`, and this loop would never wait again.
                consumer.leave(0)
            next_s = min(self._deadlines[0][0] if self._deadlines else idle_at_s, idle_at_s)
            try:
                async with asyncio.timeout(max(next_s - now_s, 1.0 if next_s == idle_at_s else 0.0)):
                    await consumer.changed.wait()
            except TimeoutError:
                continue
        self._resolve_acks()

    def hand_over(self, max_wait_s: float) -> None:
        """Lease nothing more because the group has another coordinator.

        The consumer leaves when all records are settled, or after `max_wait_s`.
        """
        self._consumer.leave(max_wait_s)
        self._more.set()

    def close_group(self) -> None:
        """End all waits after `run_until_idle` and release the partitions."""
        if not self.is_over:
            self._consumer.leave(0)
        self._more.set()
        for future in self._asked.values():
            if not future.done():
                future.set_result(False)
        self.closed.set()

    def _resolve_acks(self) -> None:
        acked, lost = self._consumer.commits.take_outcomes()
        for ack_ids, is_kept in ((acked, True), (lost, False)):
            for each in ack_ids:
                future = self._asked.pop(each, None)
                if future is not None and not future.done():
                    future.set_result(is_kept)

    def _take_back(self, now_s: float) -> None:
        """Redeliver records whose lease has expired."""
        while self._deadlines and self._deadlines[0][0] <= now_s:
            until_s, ack_id = heappop(self._deadlines)
            found = self._leased.get(ack_id)
            if found is not None and found[0] == until_s:
                del self._leased[ack_id]
                self._consumer.records.nack(ack_id, 0, reject=False)
