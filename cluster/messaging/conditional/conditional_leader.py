"""Checks the condition of a publish on the leader of its partition, and appends the records if it holds.

The condition is that the log has no record with one of the request's keys at or after the cursor's position. The leader
needs no index. It scans from that position to the log's end, and the scan ends in one of three ways:

- *No match.* The records are appended.
- *An earlier attempt*: the log has a batch with this request's id. The answer is its offset.
- *A conflict*: another record has one of the keys. The answer is ABORTED.

The batch of a transaction has no request id. The producer's state finds its earlier attempt in the same transaction,
and one in an aborted transaction is a conflict like any other record.

Each answer waits until the record that it rests on is committed, because a new leader may lack that record otherwise.

These must never happen:

- An append after an unscanned record. The scan includes uncommitted records, and nothing suspends between reaching the
  log's end and the append. After each suspension, the leader epoch and the cursor are checked again.
- ABORTED for a request that is stored. All attempts scan the same committed records, so none can pass a committed
  conflict. An attempt before the conflict is found first, unless compaction has removed it. So after compaction, a
  conflict proves nothing, and the answer is FAILED_PRECONDITION. The answer is the same if compaction may have removed
  the conflict itself, as a tombstone or as a record of an aborted transaction.

A short scan never waits for a long one. The requests of one message are decided in turn, so the sender puts only those
with the same position together. Each scan takes its first step at once. After that, the one with the least work left
continues, until its sender is about to give up the attempt. The sender repeats only the requests whose callers still
wait. A scan that stops early, for that or because the cursor is too far behind, appends nothing and never answers
ABORTED.
"""

import asyncio
from base64 import b64encode
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from time import perf_counter_ns

import msgspec

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.limits.quota_buckets import ClientQuotas, ThrottlingQuotaExceededError
from ottla.cluster.messaging.conditional.grown_topics import require_original_partitions
from ottla.cluster.messaging.conditional.key_scan import Conflict, CursorTooOldError, EarlierAttempt, KeyScan, keys_of
from ottla.cluster.messaging.log_access.decoding import decode_in_time
from ottla.cluster.messaging.log_access.log_continuity import Continuation
from ottla.cluster.messaging.log_access.partition_leader_client import PartitionLeaderClient
from ottla.cluster.messaging.publishing.publish_leader import PublishLeader
from ottla.cluster.messaging.publishing.repeated_requests import check_repeat
from ottla.cluster.messaging.publishing.rounds import CommittedBatches, PublishNotConfirmedError
from ottla.cluster.messaging.reading.cursor import describe_key
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod
from ottla.cluster.replication.partition import Partition
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import TOPIC
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.services.produce import PartitionBatches, Produced, ProduceService
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.cluster.transactions.service import TransactionService
from ottla.common.rounds import RoundLimiter
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.client_quotas import CONSUMER_BYTE_RATE
from ottla.kraft.metadata.errors import Refusal
from ottla.records.batch import BatchHeader, validate_batch
from ottla.storage.disk_reads import read_without_blocking
from ottla.storage.errors import OffsetOutOfRangeError
from ottla.storage.log_append import AppendInfo

READ_BYTES = 64 << 10
STEPS_PER_TURN = 8
"""Reads of a scan in each of its turns. With fewer, it might never catch up with a busy partition."""
BEGIN_SHARE, SCAN_SHARE = 0.5, 1.5
"""The multiples of `timeout_ms` after which no further request begins, and after which a scan stops. The sender waits
for twice that timeout."""
KEY_SENT_BYTES = 256
"""The status is a trailer, and gRPC's clients accept only 8 KiB of those."""


class KeyConflictError(OttlaError):
    """The key was written since the cursor. No attempt of the request is stored, or will be."""

    code = ErrorCode.KEY_CONFLICT


class ConditionalBatch(msgspec.Struct, frozen=True, array_like=True):
    """One request's records, and its cursor's position in their partition."""

    batch: bytes
    position: int
    continuation: Continuation
    known_partitions: int = 0
    """The topic's number of partitions in the sender's metadata; 0 if the client has chosen the partition."""
    checked_records: int | None = None
    """The condition is about the keys of this many of the first records; None for all."""


class ConditionalBatches(msgspec.Struct, frozen=True, array_like=True):
    """Independent requests of one caller for one partition."""

    caller: Caller
    topic: str
    partition: int
    timeout_ms: int
    requests: Sequence[ConditionalBatch]
    transactional_id: str | None = None


PUBLISH_CONDITIONAL: RpcMethod[ConditionalBatches, CommittedBatches] = RpcMethod(
    "PublishConditional", ConditionalBatches, CommittedBatches, TrafficClass.RECORDS
)
"""Sent to the leader of a partition."""


class _Decision(msgspec.Struct):
    """The answer to a request, which holds once `commit` has succeeded."""

    commit: Produced
    conflict: KeyConflictError | None = None

    @property
    def result(self) -> int | Refusal:
        error = self.commit.error or self.conflict
        return self.commit.base_offset if error is None else Refusal.of(error)


class ConditionalLeader:
    """Answers conditional publishes for the partitions that this node leads."""

    def __init__(
        self,
        produce: ProduceService,
        publish: PublishLeader,
        leaders: PartitionLeaderClient,
        authorizer: Authorizer,
        quotas: ClientQuotas,
        metadata_view: MetadataView,
        transactions: TransactionService,
    ) -> None:
        self._transactions = transactions
        self._produce = produce
        self._publish = publish
        self._leaders = leaders
        self._authorizer = authorizer
        self._quotas = quotas
        self._metadata_view = metadata_view
        self._scans = RoundLimiter(rests=False)
        """The scan with the least work left goes first. With even turns, long ones would all time out together."""

    async def handle_rpc(self, sent: ConditionalBatches) -> CommittedBatches:
        """Decide the requests in turn, and then wait for the replicas once, so that they share a sync."""
        received_ns, transaction = perf_counter_ns(), None
        if sent.transactional_id is not None and sent.requests:
            # The round must not wait for the coordinator's verification.
            transaction = self._transactions.publish_transaction(sent.transactional_id)
            first = PartitionBatches(sent.topic, sent.partition, sent.requests[0].batch)
            await self._produce.open_for_publish(sent.caller, first, transaction)
        async with self._publish.next_round() as note_appends:
            work = self._decide_in_turn(sent, transaction)
            decisions = await (work if self._quotas.is_empty else self._quotas.timed(sent.caller, work))
            commits = [decision.commit for decision in decisions]
            note_appends(appends := [commit for commit in commits if commit.appended_ns])
            await self._produce.wait_for_replicas(commits, sent.timeout_ms / 1000, self._produce.traffic)
        self._produce.slow_requests.note_answered(
            "PublishConditional", sent.caller, appends, received_ns, perf_counter_ns()
        )
        return CommittedBatches.of(decision.result for decision in decisions)

    async def _decide_in_turn(
        self, sent: ConditionalBatches, transaction: ProducerTransaction | None
    ) -> list[_Decision]:
        """Stop at a retriable error, because the sender repeats all requests from there on."""
        loop, yield_budget, decisions = asyncio.get_running_loop(), YieldBudget(), list[_Decision]()
        began_s, timeout_s = loop.time(), sent.timeout_ms / 1000
        for request in sent.requests:
            if decisions:
                await yield_budget.pause()
            try:
                if decisions and loop.time() > began_s + BEGIN_SHARE * timeout_s:
                    raise PublishNotConfirmedError("its leader is busy with the conditions of other requests")
                decision = await self._decide(sent, request, transaction, began_s + SCAN_SHARE * timeout_s)
            except OttlaError as error:
                decision = _Decision(Produced(sent.topic, sent.partition, error))
            decisions.append(decision)
            if decision.commit.error is not None and decision.commit.error.retriable:
                break
        return decisions

    async def _decide(
        self,
        sent: ConditionalBatches,
        request: ConditionalBatch,
        transaction: ProducerTransaction | None,
        deadline_s: float,
    ) -> _Decision:
        caller, batches = sent.caller, PartitionBatches(sent.topic, sent.partition, request.batch)
        header = validate_batch(request.batch)
        keys = await decode_in_time(partial(keys_of, header, records=request.checked_records), request.batch)
        partition, yield_budget = await self._produce.open_for_publish(caller, batches, None), YieldBudget()
        valid, invalid = await self._produce.validate_each(partition, [request.batch], yield_budget, deadline_s)
        scan = KeyScan(partition.name, request.position, None if transaction else header.producer_id, keys)

        def append() -> Produced:
            commit = invalid.get(0) or self._produce.append_published(partition, [valid[0]], transaction)
            assert commit is not None, "a single batch always gets a result"
            return commit

        leader_epoch, steps = partition.leader().leader_epoch, 0
        while True:
            self._authorizer.authorize(caller, "Read", TOPIC, sent.topic)
            partition = self._produce.partition(caller, batches)
            partition.leader_in(leader_epoch)
            if (stored := partition.log.duplicate_of(header)) is not None:
                if transaction is None:
                    return await _repeated(partition, stored.first_offset, header, request.batch)
                # The log checks that the stored batch is the transaction's own, and appends nothing.
                return _Decision(append())
            # This suspends only on its way to an error.
            await self._leaders.require_continuity(sent.topic, sent.partition, request.position, request.continuation)
            if isinstance(scan.match, EarlierAttempt):
                return await _repeated(partition, scan.match.offset, header, request.batch)
            _require_scannable(partition, request.position)
            if scan.match is not None:
                return _conflict(partition, request.position, scan.match, has_gaps=scan.has_gaps)
            if scan.next_offset >= partition.log.log_end_offset:
                require_original_partitions(self._metadata_view.image, sent.topic, request.known_partitions)
                return _Decision(append())
            scan.require_within_limit(partition.log.compacted_offset, partition.log.log_end_offset)
            if steps and asyncio.get_running_loop().time() > deadline_s:
                raise PublishNotConfirmedError("its leader has not reached the end of the log from this cursor in time")
            if scan.next_offset == request.position and (wait_s := self._quotas.consumer_wait_s(caller)):
                raise ThrottlingQuotaExceededError(caller, CONSUMER_BYTE_RATE, wait_s)
            await self._scan_next_batches(caller, partition, scan)
            if scan.match is None and scan.next_offset < partition.log.log_end_offset:
                if steps % STEPS_PER_TURN == 0:
                    await self._scans.next_round(rank=scan.bytes_until(partition.log.log_end_offset))
                    yield_budget = YieldBudget()
                await yield_budget.pause()
            steps += 1

    async def _scan_next_batches(self, caller: Caller, partition: Partition, scan: KeyScan) -> None:
        """This suspends only for the disk and for large batches, so a scan catches up with a busy partition."""
        end_offset, bytes_before = partition.log.log_end_offset, scan.scanned_bytes
        try:
            read = await read_without_blocking(
                partial(partition.read, scan.next_offset, READ_BYTES, end_offset=end_offset)
            )
        except OffsetOutOfRangeError:
            # The log has changed during the wait for the disk. The caller's checks say how.
            return
        if not len(read.batches):
            raise CursorTooOldError(f"{partition.name} has no batch between offset {scan.next_offset} and its end")
        try:
            await decode_in_time(scan.scan_batches, read.batches)
        finally:
            self._quotas.charge_quota(caller, CONSUMER_BYTE_RATE, scan.scanned_bytes - bytes_before)


def _require_scannable(partition: Partition, position: int) -> None:
    """Raise CursorTooOldError unless the local log shows every key that was written from `position` on."""
    log = partition.log
    if position < log.state.purged_offset:
        raise CursorTooOldError(
            f"compaction may have removed tombstones of {partition.name} between the cursor's offset {position} and "
            f"offset {log.state.purged_offset}"
        )
    if (
        position < log.local_start_offset
        or partition.remote.local_end(position, log.log_end_offset) < log.log_end_offset
    ):
        raise CursorTooOldError(f"records of {partition.name} after offset {position} are only in the object store")


async def _repeated(partition: Partition, offset: int, header: BatchHeader, batch: bytes) -> _Decision:
    leader_epoch = partition.leader_epoch
    if offset >= partition.log.local_start_offset:
        await check_repeat(partition, offset, batch)
    partition.leader_in(leader_epoch)
    return _Decision(_commit_of(partition, offset, offset + header.records_count))


def _conflict(partition: Partition, position: int, conflict: Conflict, *, has_gaps: bool) -> _Decision:
    written = f"{describe_key(conflict.key)} was written at offset {conflict.offset} of {partition.name}"
    # A log that was copied from a compacted one has gaps beyond its own `compacted_offset`.
    if has_gaps or position < partition.log.compacted_offset:
        raise CursorTooOldError(f"{written}, and compaction has passed the cursor's offset {position}")
    error = KeyConflictError(f"{written}, which the cursor has not passed: catch up, and decide again with a new id")
    error.metadata = _metadata_of(conflict)
    return _Decision(_commit_of(partition, conflict.offset, conflict.offset + 1), error)


def _metadata_of(conflict: Conflict) -> tuple[tuple[str, str], ...]:
    key = conflict.key[:KEY_SENT_BYTES]
    metadata = {"offset": str(conflict.offset), "key": b64encode(key).decode(), "key_size": str(len(conflict.key))}
    if key == conflict.key:
        with suppress(UnicodeDecodeError):
            metadata["key_text"] = key.decode()
    return tuple(metadata.items())


def _commit_of(partition: Partition, base_offset: int, end_offset: int) -> Produced:
    """Return what waits until records that the log has already are committed in this leader epoch."""
    done = partition.committed(AppendInfo(base_offset, end_offset, partition.leader_epoch, duplicate=True))
    return Produced(partition.topic, partition.identity.partition, None, base_offset, done=done)
