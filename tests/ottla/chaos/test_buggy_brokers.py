"""Each checker reports a bug that is put into the real broker, or into the SDK where no broker could cause it."""

import asyncio
import itertools
from collections.abc import Callable
from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from ottla.chaos.checkers.anomaly import CHECKS
from ottla.chaos.clients.simulated_kafka.consumer import SimKafkaConsumer
from ottla.chaos.scenario import (
    AppWorkload,
    ChaosScenario,
    CounterWorkload,
    FaultRule,
    Guarantees,
    JobWorkload,
    OrderWorkload,
    ShareWorkload,
    SimulatorOptions,
    StorageWorkload,
    TimerWorkload,
    TransactionWorkload,
    Workload,
)
from ottla.chaos.simulation import simulate_scenario
from ottla.client.errors import ClientError
from ottla.client.producer import Producer
from ottla.cluster.errors import NotEnoughReplicasError
from ottla.cluster.groups.classic.group import ClassicGroup
from ottla.cluster.groups.consumer import reconciliation
from ottla.cluster.groups.offsets import CommittedOffsets
from ottla.cluster.groups.pending_offsets import PendingOffsets
from ottla.cluster.messaging.conditional.key_scan import KeyScan
from ottla.cluster.messaging.consumers.leases import Leases
from ottla.cluster.messaging.consumers.outstanding_records import OutstandingRecords
from ottla.cluster.messaging.consumers.pause_timer import PauseTimer
from ottla.cluster.messaging.consumers.pull_limiter import PullLimiter
from ottla.cluster.messaging.delays import cron_runs
from ottla.cluster.messaging.delays.entry_locks import EntryLocks
from ottla.cluster.messaging.delays.receipts import Receipts
from ottla.cluster.messaging.delays.state_machine import DelayStateMachine
from ottla.cluster.messaging.keys.key_index import KeyIndex
from ottla.cluster.messaging.keys.partition_index import PartitionIndex
from ottla.cluster.repair.repairs import Repairs
from ottla.cluster.replication.housekeeping import Housekeeping
from ottla.cluster.replication.partition import LogRead, Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.cluster.shares.core.partition import SharePartition
from ottla.cluster.transactions.core.coordinator import TransactionCoordinator, TransactionStep
from ottla.cluster.transactions.core.requests import InitProducer
from ottla.kraft.metadata.degradation import Degradation, Reason
from ottla.kraft.metadata.draft import Draft
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.soft_state import health_judge
from ottla.kraft.metadata.soft_state.broker_leases import BrokerLeases
from ottla.kraft.metadata_cache import MetadataCache
from ottla.records.record import BatchBuilder, Record
from ottla.records.stream import decode_batches
from ottla.retries.core.blocking_keys import BlockingKeys
from ottla.retries.core.control import PurgeMark
from ottla.retries.core.pending_records import PendingRecords
from ottla.retries.core.retry_log_state import RetryLogState
from ottla.retries.core.source_progress import SourceProgress
from ottla.retries.dispatcher import Dispatcher
from ottla.retries.retry_log import RetryLog
from ottla.simulator.disk import SimDisk
from ottla.storage.compaction import compactor
from ottla.storage.errors import OffsetOutOfRangeError
from ottla.storage.partition_log import PartitionLog
from ottla.storage.producers.producer_state import ProducerStates
from ottla.test_cluster.pausable_loop import NODE

pytestmark = pytest.mark.level("ci")

CLIENTS = Workload(partitions=1, rate=8, producers=("kafka",), consumers=("kafka",), groups=())
QUIET = ChaosScenario(
    seconds=5,
    workload=CLIENTS,
    guarantees=Guarantees(5, downtime_seconds=1, availability=0.95, acks_per_second=5, stable_leaders=True),
)
FAILOVER = ChaosScenario(seconds=6, workload=CLIENTS, faults=(FaultRule(("isolate",), ("leader",), 3, at=1),))
COORDINATOR_KILL = replace(FAILOVER, faults=(FaultRule(("kill",), ("coordinator",), at=1),))
SDK = replace(QUIET, workload=replace(CLIENTS, producers=("grpc",)))
GROUP = ChaosScenario(
    seconds=12, workload=replace(CLIENTS, partitions=2, groups=(("kafka-848",) * 2,), rejoin_every=4, offset_clients=2)
)
APP = ChaosScenario(
    seconds=15, workload=replace(CLIENTS, rate=1), app=AppWorkload(keys=2, restart_every=2), guarantees=Guarantees(15)
)
PROCESSORS = TransactionWorkload(("kafka",), ("kafka",), 6, 1, {"commit": 2, "abort": 1})
TRANSACTIONS = ChaosScenario(
    seconds=6,
    node_config={"log.retention.check.interval.ms": "1000"},
    workload=replace(CLIENTS, rate=1, consumers=()),
    transactions=PROCESSORS,
    guarantees=Guarantees(3),
)
LATE_REQUESTS = replace(TRANSACTIONS, transactions=replace(PROCESSORS, rate=100, late_requests=0.4))
ZOMBIES = replace(TRANSACTIONS, transactions=replace(PROCESSORS, endings={"zombie": 1}))
SHARES = ChaosScenario(
    seconds=5,
    node_config={"group.share.min.record.lock.duration.ms": "1000"},
    workload=replace(CLIENTS, consumers=()),
    shares=ShareWorkload(lock_seconds=2, actions={"acknowledge": 8, "expire": 1}),
    guarantees=Guarantees(3),
)
SLOW_DISK = replace(
    FAILOVER, seconds=4, faults=(FaultRule(("slow-disk",), ("leader",), 15, at=1, amount=3, lasting=True),)
)
ROT = replace(FAILOVER, faults=(FaultRule(("rot",), ("follower",), at=2, files="chaos-0/*"),), guarantees=Guarantees(5))
BACKUP = ChaosScenario(
    seconds=3,
    node_config={"remote.storage.url": "s3://bucket", "backup.interval.ms": "1000"},
    workload=CLIENTS,
    storage=StorageWorkload(("compacted",)),
    simulator=SimulatorOptions(restores=1),
)
TIMERS = replace(QUIET, seconds=10, timers=TimerWorkload(3, 20))
ORDERS = ChaosScenario(seconds=3, workload=replace(CLIENTS, rate=1, consumers=()), orders=OrderWorkload(4, 2, 20))
ISOLATED_ORDERS = replace(
    ORDERS,
    seed=1,
    seconds=9,
    node_config={"leader.imbalance.check.interval.seconds": "1"},
    orders=OrderWorkload(12, 40, 5, overwrites=0.9),
    faults=(FaultRule(("isolate",), ("node:1",), 5.5, at=1),),
)
SEEDS_MAX = 12

Bug = Callable[[pytest.MonkeyPatch], None]
BUGS: dict[Bug, tuple[ChaosScenario, set[str]]] = {}
PASSED_WITHOUT_BUG: list[ChaosScenario] = []


def found_by(scenario: ChaosScenario, *checks: str) -> Callable[[Bug], None]:
    """Register a bug with the checks that must report it."""
    return lambda bug: BUGS.update({bug: (scenario, set(checks))})


def wrap(patch: pytest.MonkeyPatch, owner: object, name: str, wrapper: Callable[..., Any]) -> None:
    """Replace a function. The wrapper gets the original as its first argument."""
    original = getattr(owner, name)
    patch.setattr(owner, name, lambda *args, **kwargs: wrapper(original, *args, **kwargs))


def change_one_fetch(patch: pytest.MonkeyPatch, change: Callable[[list[Record]], list[Record]]) -> None:
    """Hold back the records from offset 10 on until there are three, and change them in the first response."""
    responses = itertools.count()

    def read(original: Any, partition: Partition, offset: int, *args: Any, **kwargs: Any) -> Any:
        found = original(partition, offset, *args, **kwargs)
        if offset == 10 and found.next_offset < 13:
            return LogRead(memoryview(b""), offset)
        if offset != 10 or next(responses):
            return found
        return found._replace(batches=memoryview(b"".join(map(batch_of, change([*decode_batches(found.batches)])))))

    wrap(patch, Partition, "read_to_high_watermark", read)


def batch_of(record: Record) -> bytes:
    builder = BatchBuilder()
    builder.append(record.timestamp_ms, record.key, record.value)
    return builder.build(base_offset=record.offset)


@found_by(FAILOVER, "lost-write", "inconsistent-offsets", "nonmonotonic-send")
def the_leader_acknowledges_alone(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Partition, "committed", lambda *_: None)


@found_by(QUIET, "duplicate")
def a_batch_is_appended_twice(patch: pytest.MonkeyPatch) -> None:
    def append(original: Any, log: PartitionLog, batches: bytes, *args: Any) -> Any:
        original(log, batch_of(next(decode_batches(batches))), *args)
        return original(log, batches, *args)

    wrap(patch, PartitionLog, "append_as_leader", append)


@found_by(SDK, "G1a")
def the_sdk_sends_a_record_that_it_has_refused(patch: pytest.MonkeyPatch) -> None:
    async def send(original: Any, producer: Producer, topic: str, value: bytes, **kwargs: Any) -> Any:
        delivery = await original(producer, topic, value, **kwargs)
        if value.endswith(b"/10"):
            raise ClientError("the buffer is full")
        return delivery

    wrap(patch, Producer, "send", send)


@found_by(QUIET, "unexpected-read")
def a_fetch_returns_other_bytes(patch: pytest.MonkeyPatch) -> None:
    change_one_fetch(patch, lambda records: [each._replace(value=b"garbage") for each in records])


@found_by(QUIET, "poll-skip", "unseen")
def a_fetch_omits_its_first_batch(patch: pytest.MonkeyPatch) -> None:
    change_one_fetch(patch, lambda records: records[1:])


@found_by(QUIET, "int-poll-skip", "int-nonmonotonic-poll")
def a_fetch_swaps_two_batches(patch: pytest.MonkeyPatch) -> None:
    change_one_fetch(patch, lambda records: [records[0], records[2], records[1]])


@found_by(QUIET, "nonmonotonic-poll")
def a_valid_offset_is_out_of_range(patch: pytest.MonkeyPatch) -> None:
    def refuse(_: list[Record]) -> list[Record]:
        raise OffsetOutOfRangeError("offset 10 is out of range")

    change_one_fetch(patch, refuse)
    # Otherwise the leader would read again, and succeed.
    patch.setattr("ottla.cluster.services.fetch.FetchService.is_beyond_end", lambda *_: False)


@found_by(GROUP, "lost-commit", "nonlinearizable")
def the_coordinator_forgets_offsets(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(CommittedOffsets, "put", lambda *_: None)


@found_by(GROUP, "no-recovery")
def all_commits_fail_after_some_seconds(patch: pytest.MonkeyPatch) -> None:
    commits = itertools.count()

    def commit(original: Any, *args: Any, **kwargs: Any) -> Any:
        if next(commits) > 10:
            raise ClientError("the coordinator is not available")
        return original(*args, **kwargs)

    wrap(patch, SimKafkaConsumer, "commit_offsets", commit)


@found_by(replace(FAILOVER, faults=(FaultRule(("kill",), ("follower",), at=1),)), "invariant")
def a_fenced_follower_stays_in_the_isr(patch: pytest.MonkeyPatch) -> None:
    def change(original: Any, draft: Draft, topic_id: object, number: int, partition: Any, *wanted: Any) -> Any:
        is_led = not wanted and partition.leader in draft.eligible
        return None if is_led else original(draft, topic_id, number, partition, *wanted)

    wrap(patch, Draft, "change", change)


@found_by(replace(QUIET, workload=replace(CLIENTS, kafka_offset_clients=2)), "nonlinearizable")
def the_coordinator_forgets_the_offsets_of_kafka_clients(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(CommittedOffsets, "put", lambda *_: None)


@found_by(replace(COORDINATOR_KILL, workload=replace(CLIENTS, groups=(("kafka",),))), "invariant")
def a_new_coordinator_restores_a_group_without_its_assignment(patch: pytest.MonkeyPatch) -> None:
    def restored(original: Any, *args: Any) -> Any:
        group = original(*args)
        for member in group.members.values():
            member.assignment = b""
        return group

    wrap(patch, ClassicGroup, "restored", restored)


@found_by(QUIET, "invariant")
def one_node_applies_a_metadata_record_differently(patch: pytest.MonkeyPatch) -> None:
    def become(original: Any, cache: MetadataCache, image: MetadataImage, *args: Any) -> Any:
        return original(cache, replace(image, unclean_elections=1) if NODE.get() == 2 else image, *args)

    wrap(patch, MetadataCache, "_publish", become)


@found_by(GROUP, "overlapping-owners", "invariant")
def partitions_are_assigned_without_being_revoked(patch: pytest.MonkeyPatch) -> None:
    def move(original: Any, member: Any, epoch: int, target: Any, _is_free: object, owned: object) -> Any:
        return original(member, epoch, target | member.assigned, lambda _: True, owned)

    wrap(patch, reconciliation, "_next", move)


@found_by(APP, "unhandled")
def a_worker_forgets_the_retry_log(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RetryLogState, "waiting", lambda _: iter(()))


@found_by(APP, "effect-order")
def a_worker_restores_the_retry_log_backwards(patch: pytest.MonkeyPatch) -> None:
    wrap(patch, RetryLogState, "waiting", lambda original, state: reversed([*original(state)]))


@found_by(replace(APP, app=AppWorkload()), "invariant")
def a_worker_commits_records_that_it_retries_in_memory(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(SourceProgress, "position", lambda progress: (progress._next, ""))


@found_by(QUIET, "invariant")
def fsync_does_nothing(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(SimDisk, "sync", lambda *_: asyncio.sleep(0.001))


@found_by(QUIET, "crash", "no-recovery", "election")
def a_background_task_of_a_leader_fails(patch: pytest.MonkeyPatch) -> None:
    async def run(housekeeping: Housekeeping) -> None:
        await asyncio.sleep(4)
        assert not any(
            each.leader_epoch == 0 and isinstance(each.role, LeaderState)
            for each in housekeeping._replicas.partitions.values()
        )

    patch.setattr(Housekeeping, "run_housekeeping", run)


@found_by(QUIET, "slow-recovery", "downtime", "availability", "throughput")
def the_leader_refuses_records_for_eight_seconds(patch: pytest.MonkeyPatch) -> None:
    refusals: list[int] = []

    def append(original: Any, partition: Partition, *args: Any, **kwargs: Any) -> Any:
        if partition.log.log_end_offset >= 10:
            refusals.append(kwargs["now_ms"])
            if refusals[-1] < refusals[0] + 8000:
                raise NotEnoughReplicasError("too few replicas are in sync")
        return original(partition, *args, **kwargs)

    wrap(patch, Partition, "append_as_leader", append)


@found_by(replace(FAILOVER, faults=(FaultRule(("pause",), ("leader",), at=1, until_failover=True),)), "no-failover")
def no_lease_ever_expires(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(BrokerLeases, "expired", lambda *_: [])


@found_by(SLOW_DISK, "no-adaptation")
def no_node_is_ever_slow(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(health_judge, "_slowness", lambda _: ())
    patch.setattr(health_judge, "_held_up_commits", lambda *_: [])


@found_by(replace(QUIET, guarantees=Guarantees(5, no_slow_nodes=True)), "judged-slow")
def a_healthy_node_counts_as_slow(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(health_judge, "_slowness", lambda _: [Degradation(2, Reason.SLOW_RESPONSES)])


@found_by(ROT, "unrepaired")
def damage_is_never_repaired(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Repairs, "run_repairs", lambda _: asyncio.Event().wait())


@found_by(replace(QUIET, storage=StorageWorkload(("trimmed",))), "wrong-read")
def a_lookup_by_time_finds_nothing(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(PartitionLog, "offset_for_timestamp", AsyncMock(return_value=None))


@found_by(replace(QUIET, counters=CounterWorkload()), "lost-update")
def a_condition_ignores_the_keys(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(KeyScan, "_find_conflict", lambda *_: None)


@found_by(ISOLATED_ORDERS, "nonlinearizable")
def a_stale_leader_answers_get(patch: pytest.MonkeyPatch) -> None:
    def find(original: Any, served: ServedPartitions, caller: Any, request: str, topic: str, index: int) -> Any:
        if request != "Get":
            return original(served, caller, request, topic, index)
        return served._replicas.partitions[served._metadata.image.topic(topic).topic_id, index]

    wrap(patch, ServedPartitions, "find", find)
    patch.setattr(ServedPartitions, "confirm_roles", AsyncMock())


@found_by(ISOLATED_ORDERS, "nonlinearizable")
def an_index_survives_a_truncation(patch: pytest.MonkeyPatch) -> None:
    kept: dict[Partition, KeyIndex] = {}
    wrap(patch, PartitionIndex, "_new_index", lambda original, index: kept.setdefault(index.partition, original(index)))


@found_by(ORDERS, "nonlinearizable")
def two_changes_succeed_from_one_state(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(KeyScan, "_find_conflict", lambda *_: None)


@found_by(ORDERS, "torn-change")
def the_timer_of_a_change_is_lost(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(DelayStateMachine, "replay_pending", lambda *_: None)


@found_by(replace(QUIET, jobs=JobWorkload()), "stalled-queue")
def busy_keys_stay_in_memory(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(BlockingKeys, "move", lambda *_: None)


@found_by(replace(QUIET, jobs=JobWorkload("consume")), "stalled-queue")
def acknowledgements_wait_for_a_slow_retry_log(patch: pytest.MonkeyPatch) -> None:
    async def until_seen(original: Any, *args: Any) -> None:
        await asyncio.sleep(1)
        await original(*args)

    wrap(patch, RetryLog, "until_seen", until_seen)


@found_by(TIMERS, "wrong-timer")
def a_record_on_its_way_is_called_cancelled(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(DelayStateMachine, "may_be_sent", lambda *_: False)


@found_by(TIMERS, "wrong-timer")
def a_record_is_sent_while_its_cancellation_is_written(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(EntryLocks, "__contains__", lambda *_: False)


@found_by(TIMERS, "wrong-timer")
def a_repeated_request_is_carried_out_again(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Receipts, "get", lambda *_: None)


@found_by(TIMERS, "wrong-timer")
def a_run_repeats_its_predecessor(patch: pytest.MonkeyPatch) -> None:
    def moved_to(original: Any, due_ms: int, *batch: Any) -> Any:
        return [(name, replace(value, due_ms=due_ms)) for name, value in original(due_ms - due_ms % 4000, *batch)]

    wrap(patch, cron_runs, "moved_to", moved_to)


CONTROLLED = replace(QUIET, seconds=12, jobs=JobWorkload(control_every=1), guarantees=Guarantees(20))


@found_by(CONTROLLED, "wrong-job")
def a_pause_holds_no_job_back(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(PauseTimer, "follow", lambda *_: None)


@found_by(replace(CONTROLLED, jobs=JobWorkload("consume", control_every=1)), "wrong-job")
def a_pause_holds_no_streamed_job_back(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(PauseTimer, "follow", lambda *_: None)


@found_by(CONTROLLED, "wrong-job")
def the_rate_counts_each_pull_alone(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(PullLimiter, "note_leased", lambda *_: None)


@found_by(CONTROLLED, "wrong-job")
def earlier_leases_count_for_no_limit(patch: pytest.MonkeyPatch) -> None:
    wrap(patch, PullLimiter, "room", lambda original, limiter, limits, _, *rest: original(limiter, limits, 0, *rest))


@found_by(CONTROLLED, "wrong-job")
def a_purge_takes_newer_jobs(patch: pytest.MonkeyPatch) -> None:
    def control(original: Any, dispatcher: Dispatcher, given: Any) -> None:
        original(dispatcher, given._replace(purge=given.purge._replace(end=given.purge.end + 3)))

    wrap(patch, Dispatcher, "control", control)


@found_by(CONTROLLED, "wrong-job")
def a_purge_leaves_the_jobs_in_memory(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(PurgeMark, "covers", lambda *_: False)


@found_by(replace(QUIET, jobs=JobWorkload()), "wrong-job")
def the_jobs_of_a_key_run_together(patch: pytest.MonkeyPatch) -> None:
    wrap(patch, PendingRecords, "add", lambda original, records, offset, _key: original(records, offset, None))


@found_by(BACKUP, "wrong-restore")
def a_restore_changes_values(patch: pytest.MonkeyPatch) -> None:
    def append(original: Any, partition: Partition, batches: bytes, *args: Any) -> None:
        records = [record._replace(value=b"garbage") for record in decode_batches(batches)]
        original(partition, b"".join(map(batch_of, records)) if "compacted" in partition.topic else batches, *args)

    wrap(patch, Partition, "append_restored", append)


@found_by(TRANSACTIONS, "G1a", "G1c")
def readers_pass_the_last_stable_offset(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Partition, "last_stable_offset", Partition.high_watermark)


@found_by(TRANSACTIONS, "G1a", "invariant")
def a_log_forgets_its_aborted_transactions(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(PartitionLog, "aborted_transactions", lambda *_, **__: [])


@found_by(TRANSACTIONS, "torn-transaction")
def compaction_lets_aborted_records_replace_committed_ones(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(compactor, "aborted_transactions", lambda *_, **__: [])


@found_by(TRANSACTIONS, "processed-twice")
def the_offsets_of_a_transaction_are_never_committed(patch: pytest.MonkeyPatch) -> None:
    wrap(patch, PendingOffsets, "end", lambda original, *args, **_: original(*args, commit=False))


@found_by(TRANSACTIONS, "unprocessed")
def the_offsets_of_an_aborted_transaction_are_committed(patch: pytest.MonkeyPatch) -> None:
    wrap(patch, PendingOffsets, "end", lambda original, *args, **_: original(*args, commit=True))


@found_by(TRANSACTIONS, "hanging-transaction")
def transactions_never_time_out(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(TransactionCoordinator, "next_deadline_ms", lambda *_: None)


@found_by(TRANSACTIONS, "invariant")
def a_coordinator_has_an_id_that_its_log_lacks(patch: pytest.MonkeyPatch) -> None:
    def replay(original: Any, coordinator: TransactionCoordinator, records: Any) -> None:
        original(coordinator, records)
        for metadata in list(coordinator.committed.values()):
            coordinator.committed["unlogged"] = metadata

    wrap(patch, TransactionCoordinator, "replay", replay)


@found_by(replace(LATE_REQUESTS, seed=14), "torn-transaction")
def a_repeated_marker_ends_the_next_transaction(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ProducerStates, "note_decision", lambda *_: None)


@found_by(LATE_REQUESTS, "G1a")
def a_late_batch_is_not_verified(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ProducerTransaction, "check", lambda *_: None)


@found_by(ZOMBIES, "unfenced-zombie", "G0")
def a_new_producer_shares_the_epoch_of_the_old_one(patch: pytest.MonkeyPatch) -> None:
    def decide(original: Any, request: InitProducer, coordinator: TransactionCoordinator, reply: Any, now: Any) -> Any:
        if metadata := coordinator.latest(request.key):
            return TransactionStep().answer(reply, metadata.producer)
        return original(request, coordinator, reply, now)

    wrap(patch, InitProducer, "decide", decide)
    patch.setattr(ProducerStates, "check", lambda *_: None)
    patch.setattr(CommittedOffsets, "unstable", lambda *_: ())


@found_by(replace(SHARES, faults=FAILOVER.faults), "redelivery", "wrong-delivery-count")
def only_the_start_offset_of_a_share_group_is_stored(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(SharePartition, "state_batches", lambda _: [])


@found_by(SHARES, "overlapping-locks")
def locks_expire_early(patch: pytest.MonkeyPatch) -> None:
    wrap(patch, SharePartition, "expire", lambda original, records, now_ms: original(records, now_ms + 1500))


@found_by(SHARES, "skipped-record")
def the_first_delivery_is_the_last(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(SharePartition, "_is_last_delivery", lambda *_: True)


@found_by(SHARES, "stuck-record")
def released_records_stay_locked(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(
        SharePartition, "_release", lambda records, locked, *_: records._put(locked._replace(deadline_ms=1 << 50))
    )


QUEUE = ChaosScenario(
    seconds=3, workload=replace(CLIENTS, groups=(("pull",),)), guarantees=Guarantees(8), simulator=SimulatorOptions()
)


@found_by(QUEUE, "invariant")
def leased_jobs_count_as_ready(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(OutstandingRecords, "with_clients", lambda *_: ())


@found_by(replace(QUEUE, seconds=6), "repeated-job")
def leases_end_early(patch: pytest.MonkeyPatch) -> None:
    wrap(patch, Leases, "grant", lambda original, leases, lease, _: original(leases, lease, 0.2))


@pytest.mark.parametrize("bug", BUGS)
def test_a_bug_is_reported(bug: Bug) -> None:
    """Some bugs need a race, which only some seeds have."""
    template, expected = BUGS[bug]
    reported: set[str] = set()
    first_seed = template.seed or 0
    for seed in range(first_seed, first_seed + SEEDS_MAX):
        scenario = replace(template, seed=seed)
        with pytest.MonkeyPatch.context() as patch:
            bug(patch)
            new = {name for name, count in simulate_scenario(scenario).verdict.checks.items() if count} - reported
        if new & expected and scenario not in PASSED_WITHOUT_BUG:
            verdict = simulate_scenario(scenario).verdict
            assert verdict.result == "pass", verdict.explanation
            PASSED_WITHOUT_BUG.append(scenario)
        reported |= new
        if reported >= expected:
            return
    pytest.fail(f"no seed reports {expected - reported}")


def test_every_checker_has_a_bug() -> None:
    """Some checks report only bugs of users: see test_apps.py and test_services.py."""
    of_users = {"app-check", "duplicate-effect", "app-stalled", "app-pause"}
    assert CHECKS.keys() - {name for _, names in BUGS.values() for name in names} == of_users
