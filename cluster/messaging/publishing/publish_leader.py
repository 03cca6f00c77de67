"""Appends published batches on the leader of their partition, in rounds.

A round costs a sync of three disks and a frame to and from each follower, several times the cost of a request. So the
requests that arrive during a round, from any node, form the next one, which has one write for each partition. A request
that comes alone does not wait. Databases call this group commit.
"""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from time import perf_counter_ns
from typing import NamedTuple

import msgspec

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.messaging.publishing.repeated_requests import check_repeat
from ottla.cluster.messaging.publishing.rounds import CommittedBatches, PublishNotConfirmedError
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.produce import (
    ACKS_ALL,
    PartitionBatches,
    Produced,
    ProduceService,
    PublishedBatches,
    call_when_replicated,
)
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.cluster.services.transactions.service import TransactionService
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.waiting import fail
from ottla.records.batch import compression_and_count, parse_header
from ottla.storage.producers.request_ids import FIRST_ID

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


class _Request(NamedTuple):
    """A request in a round."""

    sent: PublishBatches
    received_ns: int
    reply: asyncio.Future[CommittedBatches | None]
    """Its result is None if the batches cannot be written together with others."""


class PublishLeader:
    """Appends published records on the leader of their partition.

    A round ends with its first commit, or after twice the time of the previous commit. So a partition that cannot
    commit holds up the others hardly longer than one that can.
    """

    def __init__(self, produce: ProduceService, transactions: TransactionService) -> None:
        self._transactions = transactions
        self._produce = produce
        self._waiting: list[_Request] = []
        self._waiting_bytes = self._waiting_batches = 0
        self._round_begun: asyncio.Event | None = None
        """For those who wait in `next_round`."""
        self._round = 0
        self._round_end: asyncio.Handle | None = None
        """Begins the next round. None while there is no round and no request."""
        self._commit_s = 0.0

    async def handle_rpc(self, sent: PublishBatches) -> CommittedBatches:
        """Append the batches that are not refused, and wait for their commit."""
        received_ns, size = perf_counter_ns(), sum(map(len, sent.batches))
        if sent.transactional_id is None and 0 < size <= FULL_ROUND_BYTES:
            loop = asyncio.get_running_loop()
            self._waiting.append(request := _Request(sent, received_ns, loop.create_future()))
            self._waiting_bytes += size
            self._waiting_batches += len(sent.batches)
            if self._waiting_bytes >= FULL_ROUND_BYTES or self._waiting_batches >= FULL_ROUND_BATCHES:
                self._begin_round()
            elif self._round_end is None:
                # The other requests of the same frame arrive in this iteration of the loop.
                self._round_end = loop.call_soon(self._begin_round)
            if (reply := await request.reply) is not None:
                return reply
        return await self._commit_in_turn(sent, received_ns)

    @asynccontextmanager
    async def next_round(self) -> AsyncIterator[Callable[[list[Produced]], None]]:
        """Wait for the next round. The block appends, passes the results to the function, and awaits their commit.

        The time before that call, such as a scan, does not count as the time of a commit.
        """
        loop = asyncio.get_running_loop()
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
            limit_s = min(2 * self._commit_s, MAX_ROUND_S)
            self._round_end = asyncio.get_running_loop().call_later(limit_s, self._begin_round)

    def _end_round(self, round_number: int) -> None:
        if round_number == self._round and self._round_end is not None:
            self._round_end.cancel()
            self._round_end = asyncio.get_running_loop().call_soon(self._begin_round)

    def _begin_round(self) -> None:
        if self._round_end is not None:
            self._round_end.cancel()
            self._round_end = None
        self._round += 1
        if self._round_begun is not None:
            self._round_begun.set()
            self._round_begun = None
        requests, self._waiting, self._waiting_bytes, self._waiting_batches = self._waiting, [], 0, 0
        by_partition = defaultdict[tuple[str, int], list[_Request]](list)
        for request in requests:
            if not request.reply.cancelled():
                by_partition[request.sent.topic, request.sent.partition].append(request)
        for requests in by_partition.values():
            try:
                self._write(requests)
            except Exception as error:  # noqa: BLE001 - a bug; `handle_rpc` raises it, and only these requests fail
                for request in requests:
                    fail(request.reply, error)

    def _write(self, requests: list[_Request]) -> None:
        """Append one partition's new batches with one write. Other requests go in turn, to get their own errors."""
        request_ids: set[int] = set()
        joined = []
        for request in requests:
            if self._may_join(request.sent, request_ids):
                joined.append(request)
            else:
                request.reply.set_result(None)
        if not joined:
            return
        first, batches = joined[0].sent, b"".join([batch for request in joined for batch in request.sent.batches])
        append, produce = (PublishedBatches(first.topic, first.partition, batches),), self._produce
        results = (
            [] if produce.needs_steps(first.caller, append) else produce.append_records(first.caller, append, ACKS_ALL)
        )
        if not results or results[0].error is not None:
            for request in joined:
                request.reply.set_result(None)
            return
        assert not results[0].duplicate
        self._limit_round()
        timeout_s = min(request.sent.timeout_ms for request in joined) / 1000
        on_end = partial(self._answer, joined, results[0], self._round, asyncio.get_running_loop().time())
        call_when_replicated(results, timeout_s, on_end, produce.traffic)

    def _may_join(self, sent: PublishBatches, request_ids: set[int]) -> bool:
        """Return whether the caller may append and repeats no request. Adds its ids to those of the round."""
        try:
            partition = self._produce.partition(
                sent.caller, PartitionBatches(sent.topic, sent.partition, b"", sent.topic_id)
            )
            partition.require_writable(acks_all=True)
            new_ids = {parse_header(batch).producer_id for batch in sent.batches}
        except OttlaError:
            # The append in turn reports it.
            return False
        is_unique = len(new_ids) == len(sent.batches) and request_ids.isdisjoint(new_ids)
        request_ids |= new_ids
        return is_unique and min(new_ids) >= FIRST_ID and not any(map(partition.log.has_request, new_ids))

    def _answer(self, requests: list[_Request], result: Produced, round_number: int, began_s: float) -> None:
        """Answer the requests of one write, which has been committed or has failed."""
        loop = asyncio.get_running_loop()
        offset, now_ns = result.base_offset, perf_counter_ns()
        for sent, received_ns, reply in requests:
            offsets = []
            for batch in sent.batches:
                offsets.append(offset)
                offset += compression_and_count(batch)[1]
            self._produce.slow_requests.note_answered("Publish", sent.caller, [result], received_ns, now_ns)
            if not reply.cancelled():
                error = result.error
                reply.set_result(
                    CommittedBatches(offsets) if error is None else CommittedBatches([], Refusal.of(error))
                )
        if result.error is None:
            self._commit_s = loop.time() - began_s
        self._end_round(round_number)

    async def _commit_in_turn(self, sent: PublishBatches, received_ns: int) -> CommittedBatches:
        results = await self._append_in_turn(sent)
        await self._produce.wait_for_replicas(results, sent.timeout_ms / 1000, self._produce.traffic)
        self._produce.slow_requests.note_answered("Publish", sent.caller, results, received_ns, perf_counter_ns())
        return CommittedBatches.of(
            result.base_offset if result.error is None else Refusal.of(result.error) for result in results
        )

    async def _append_in_turn(self, sent: PublishBatches) -> list[Produced]:
        """Append the batches one by one. Stop at a retriable refusal: that batch is sent again and must come first.

        Also stop at the timeout, because the sender repeats its request soon after it. A slow leader would otherwise
        work on ever more repeats of the same batches, and hold them all in memory.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + sent.timeout_ms / 1000
        results: list[Produced] = []
        refused: dict[int, Produced] = {}
        yield_budget, transaction = YieldBudget(), None
        if sent.transactional_id is not None:
            transaction = self._transactions.publish_transaction(sent.transactional_id)
        for batch, order in zip(sent.batches, sent.orders, strict=True):
            if order in refused:
                results.append(refused[order])
                continue
            if results and loop.time() >= deadline_s:
                reason = f"its leader has appended only {len(results)} of {len(sent.batches)} batches in time"
                results.append(_refused(sent, PublishNotConfirmedError(reason)))
                break
            results.append(result := await self._append(sent, batch, transaction))
            if result.duplicate:
                repeated = PartitionBatches(sent.topic, sent.partition, batch)
                result.error = await self._difference(sent.caller, repeated, result.base_offset)
            if result.error is not None:
                if result.error.retriable:
                    break
                refused[order] = _refused(sent, result.error)
            await yield_budget.pause()
        return results

    async def _append(self, sent: PublishBatches, batch: bytes, transaction: ProducerTransaction | None) -> Produced:
        requests = (PublishedBatches(sent.topic, sent.partition, batch, sent.topic_id),)
        if self._produce.needs_steps(sent.caller, requests, transaction):
            steps = self._produce.append_records_in_steps(sent.caller, requests, ACKS_ALL, transaction=transaction)
            return (await steps)[0]
        return self._produce.append_records(sent.caller, requests, ACKS_ALL, transaction=transaction)[0]

    async def _difference(self, caller: Caller, sent: PartitionBatches, offset: int) -> OttlaError | None:
        try:
            await check_repeat(self._produce.partition(caller, sent), offset, bytes(sent.batches))
        except OttlaError as error:
            return error
        return None


def _refused(sent: PublishBatches, error: OttlaError) -> Produced:
    result = Produced(sent.topic, sent.partition)
    result.error = error
    return result
