"""Appends published batches on the leader of their partition, in rounds.

A round costs a sync of three disks and a frame to and from each follower, several times the cost of a request. So the
requests that arrive during a round, from any node, form the next one, which has one write for each partition. A request
that comes alone does not wait. Databases call this group commit.

A write is appended as a whole or not at all, and the log finds repeated requests only while it appends. So when it does
not take a write as new, the batches are written again one at a time, and each gets its own answer.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from time import perf_counter_ns
from typing import NamedTuple

import msgspec

from ottla.cluster.event_loop.pace import Pace
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.messaging.publishing.repeated_requests import check_repeat
from ottla.cluster.messaging.publishing.rounds import CommittedBatches, PublishNotConfirmedError
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod
from ottla.cluster.replication.partition import Partition
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.produce import PartitionBatches, Produced, ProduceService
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.cluster.transactions.service import TransactionService
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.waiting import fail
from ottla.storage.validated_batches import ValidatedBatches

FULL_ROUND_BYTES, FULL_ROUND_BATCHES = 1 << 20, 250
"""A round of this size begins at once: it would gain little by growing, and it runs without yielding."""
MAX_ROUND_S = 0.05


class PublishBatches(msgspec.Struct, frozen=True, array_like=True):
    """The batches of several requests for one partition, in the order in which they are appended."""

    caller: Caller
    topic: str
    partition: int
    timeout_ms: int
    batches: Sequence[bytes]
    transactional_id: str | None = None
    topic_id: str = ""
    orders: Sequence[int] = ()
    """A number for each batch. A permanent refusal also applies to the later batches with the same number."""


PUBLISH: RpcMethod[PublishBatches, CommittedBatches] = RpcMethod(
    "Publish", PublishBatches, CommittedBatches, TrafficClass.RECORDS
)
"""Sent to the leader of a partition."""


_Result = tuple[Produced, int]
"""A batch's write, and the number of records before the batch in it."""


class _Share(NamedTuple):
    """A request's batches in a write."""

    batches: Sequence[ValidatedBatches]
    written: asyncio.Future[list[_Result]]
    """Empty if the batches must be written one at a time."""


class PublishLeader:
    """Appends published records on the leader of their partition.

    A round ends with its first commit, or after twice the time of the previous commit. So a partition that cannot
    commit holds up the others hardly longer than one that can.
    """

    def __init__(self, produce: ProduceService, transactions: TransactionService, pace: Pace) -> None:
        self.pace = pace
        self._loop = asyncio.get_running_loop()
        self._transactions = transactions
        self._produce = produce
        self._waiting: dict[Partition, list[_Share]] = {}
        self._waiting_bytes = self._waiting_batches = 0
        self._round_begun: asyncio.Event | None = None
        """For those who wait in `next_round`."""
        self._round = 0
        self._round_end: asyncio.Handle | None = None
        """Begins the next round. None while there is no round and no request."""
        self._commit_s = self._next_round_s = 0.0

    async def handle_rpc(self, sent: PublishBatches) -> CommittedBatches:
        """Append the batches that are not refused, and wait for their commit."""
        received_ns, produce, timeout_s = perf_counter_ns(), self._produce, sent.timeout_ms / 1000
        deadline_s = self._loop.time() + timeout_s
        transaction = None
        if sent.transactional_id is not None:
            transaction = self._transactions.publish_transaction(sent.transactional_id)
        first = PartitionBatches(sent.topic, sent.partition, sent.batches[0] if sent.batches else b"", sent.topic_id)
        try:
            partition = await produce.open_for_publish(sent.caller, first, transaction)
        except OttlaError as error:
            produce.refused(Produced(sent.topic, sent.partition), error.with_traceback(None))
            return CommittedBatches.of([Refusal.of(error)] * len(sent.batches))
        results = await self._append(sent, partition, transaction, deadline_s)
        writes = list({id(write): write for write, _ in results}.values())
        await produce.wait_for_replicas(writes, timeout_s, produce.traffic)
        produce.slow_requests.note_answered("Publish", sent.caller, writes, received_ns, perf_counter_ns())
        return CommittedBatches.of(
            [Refusal.of(write.error) if write.error else write.base_offset + before for write, before in results]
        )

    async def _append(
        self, sent: PublishBatches, partition: Partition, transaction: ProducerTransaction | None, deadline_s: float
    ) -> list[_Result]:
        """Append the batches in order. Stop at a retriable refusal: that batch is sent again and must come first.

        Also stop at the deadline, because the sender repeats its request soon after it. A slow leader would otherwise
        work on ever more repeats of the same batches, and hold them all in memory.
        """
        loop, yield_budget = self._loop, YieldBudget()
        valid, invalid = await self._produce.validate_each(partition, sent.batches, yield_budget, deadline_s)
        results: list[_Result] = []
        refused: dict[int, Produced] = {}
        shares_round = transaction is None and not invalid
        while (index := len(results)) < len(sent.batches):
            if index and loop.time() >= deadline_s:
                reason = f"its leader has appended only {index} of {len(sent.batches)} batches in time"
                return [*results, (Produced(sent.topic, sent.partition, PublishNotConfirmedError(reason)), 0)]
            if refusal := refused.get(sent.orders[index]) or invalid.get(index):
                results.append((refusal, 0))
            else:
                share = _Share(list(valid.values()) if shares_round else [valid[index]], loop.create_future())
                if shares_round:
                    self._join_round(partition, share)
                else:
                    await yield_budget.pause()
                    self._write(partition, [share], transaction)
                shares_round = False
                if not (written := await share.written):
                    continue
                results += written
            write = results[-1][0]
            if write.duplicate:
                try:
                    await check_repeat(partition, write.base_offset, sent.batches[index])
                except OttlaError as error:
                    write.error = error
            if write.error is not None:
                if write.error.retriable:
                    break
                refused[sent.orders[index]] = Produced(sent.topic, sent.partition, write.error)
        return results

    def _join_round(self, partition: Partition, share: _Share) -> None:
        self._waiting.setdefault(partition, []).append(share)
        self._waiting_batches += len(share.batches)
        for batch in share.batches:
            self._waiting_bytes += len(batch.data)
        if self._waiting_bytes >= FULL_ROUND_BYTES or self._waiting_batches >= FULL_ROUND_BATCHES:
            self._begin_round()
        elif self._round_end is None:
            # The other requests of the same frame arrive in this iteration of the loop.
            self._round_end = self._loop.call_soon(self._begin_round)

    @asynccontextmanager
    async def next_round(self) -> AsyncIterator[Callable[[list[Produced]], None]]:
        """Wait for the next round. The block appends, passes the results to the function, and awaits their commit.

        The time before that call, such as a scan, does not count as the time of a commit.
        """
        loop = self._loop
        begun = self._round_begun = self._round_begun or asyncio.Event()
        if self._round_end is None:
            self._round_end = loop.call_soon(self._begin_round)
        await begun.wait()
        self._limit_round()
        round_number, began_s, appends = self._round, loop.time(), list[Produced]()

        def note_appends(results: list[Produced]) -> None:
            nonlocal began_s, appends
            began_s, appends = loop.time(), results

        yield note_appends
        if any(append.error is None for append in appends):
            self._commit_s = loop.time() - began_s
        self._end_round(round_number)

    def _limit_round(self) -> None:
        if self._round_end is None:
            loop, limit_s = self._loop, min(2 * self._commit_s, MAX_ROUND_S, self.pace.answer_wait_s)
            self._round_end = loop.call_at(max(loop.time() + limit_s, self._next_round_s), self._begin_round)

    def _end_round(self, round_number: int) -> None:
        if round_number == self._round and self._round_end is not None:
            self._round_end.cancel()
            self._round_end = self._loop.call_at(self._next_round_s, self._begin_round)

    def _begin_round(self) -> None:
        if self._round_end is not None:
            self._round_end.cancel()
            self._round_end = None
        self._round += 1
        if self._round_begun is not None:
            self._round_begun.set()
            self._round_begun = None
        if not self._waiting:
            return
        now_s = self._loop.time()
        self._next_round_s = now_s + self.pace.pause_after(self._waiting_batches, self._waiting_bytes)
        waiting, self._waiting, self._waiting_bytes, self._waiting_batches = self._waiting, {}, 0, 0
        for partition, shares in waiting.items():
            try:
                write = self._write(partition, shares)
            except Exception as error:  # noqa: BLE001 - a bug; `handle_rpc` raises it, and only these requests fail
                for share in shares:
                    fail(share.written, error)
                continue
            if write is not None and write.done is not None and not write.duplicate:
                self._limit_round()
                write.done.add_done_callback(partial(self._note_commit, self._round, now_s))

    def _note_commit(self, round_number: int, began_s: float, done: asyncio.Future[None]) -> None:
        if not done.cancelled() and done.exception() is None:
            self._commit_s = self._loop.time() - began_s
        self._end_round(round_number)

    def _write(
        self, partition: Partition, shares: list[_Share], transaction: ProducerTransaction | None = None
    ) -> Produced | None:
        """Append the batches of all requests that still wait, and tell them. Returns what they were told."""
        shares = [share for share in shares if not share.written.cancelled()]
        batches = [batch for share in shares for batch in share.batches]
        write = self._produce.append_published(partition, batches, transaction) if batches else None
        before = 0
        for share in shares:
            results: list[_Result] = []
            if write is not None:
                for batch in share.batches:
                    results.append((write, before))
                    for _, header in batch.batches:
                        before += header.records_count
            share.written.set_result(results)
        return write
