"""The pure transaction coordinator, with late and repeated requests, refused appends and failovers."""

import itertools
import random
from typing import Any

import pytest

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.counters import TransactionCounters
from ottla.cluster.transactions.core import coordinator
from ottla.cluster.transactions.core.coordinator import FENCING_EPOCH, Decision, TransactionCoordinator, TransactionStep
from ottla.cluster.transactions.core.records import TransactionMetadata, TransactionRecord, TransactionState
from ottla.cluster.transactions.core.requests import (
    TRANSACTION_PARTITIONS_MAX,
    TRANSACTION_TOPICS_MAX,
    AddPartitions,
    CompleteTransaction,
    EndTransaction,
    ExpireIds,
    InitProducer,
)
from ottla.errors import ErrorCode, OttlaError
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.storage.log_config import LogConfig
from tests.support.seeds import seeds

TIMEOUT_MS = 1000


class Shard:
    """Runs a coordinator on a list of records. The test decides when they are committed."""

    def __init__(self, *log: TransactionRecord) -> None:
        self.log = list(log)
        self.now = Timestamps(0, 10**12)
        self.refuses = False
        self.answers: list[Any] = []
        self.appended: list[TransactionStep] = []
        self.decisions: list[Decision] = []
        self.fail_over(0)

    def fail_over(self, surviving_steps: int) -> None:
        self.log += [record for step in self.appended[:surviving_steps] for record in step.records]
        self.machine, self.appended = TransactionCoordinator(TransactionCounters()), []
        for offset, record in enumerate(self.log):
            self.machine.next_at(offset)
            self.machine.read(*record.encoded(), self.now)
        list(self.machine.read_all())
        self.machine.loaded(self.now)

    def send(self, request: Any) -> int:
        """Return the index that the answer will have."""
        number = len(self.answers)
        self.answers.append(None)
        self.machine.supply_producer_id(100 + number)
        before = self.machine.latest(request.key)
        try:
            self.perform(request.decide(self.machine, PendingReply(number), self.now))
        except OttlaError as error:
            self.answers[number] = error
            assert self.machine.latest(request.key) is before
        return number

    def perform(self, step: TransactionStep) -> None:
        if not step.records:
            self._apply(step)
        elif self.refuses and step.on_failure:
            step.on_failure(CoordinatorNotAvailableError())
        else:
            self.appended.append(step)

    def _apply(self, step: TransactionStep) -> None:
        self.machine.next_at(len(self.log) if step.records else -1)
        self.log += step.records
        self.machine.replay(step.records)
        for number, answer in step.answers:
            self.answers[number] = answer
        if step.on_commit is not None:
            self.perform(step.on_commit())

    def commit(self) -> None:
        while self.appended:
            self._apply(self.appended.pop(0))

    def complete(self) -> None:
        for decision in self.machine.take_decisions():
            self.decisions.append(decision)
            self.send(CompleteTransaction(decision.transactional_id, decision))

    def sleep(self, duration_ms: int) -> None:
        self.now = Timestamps(self.now.now_ms + duration_ms, self.now.wall_ms + duration_ms)

    def call(self, request: Any) -> Any:
        number = self.send(request)
        self.commit()
        answer = self.answers[number]
        return answer.code if isinstance(answer, OttlaError) else answer


def call_with_faults(shard: Shard, request: Any, rng: random.Random, late: list[Any]) -> Any:
    """Repeat a request until it gets a final answer."""
    for _ in range(200):
        shard.refuses = rng.random() < 0.1
        if late:
            shard.send(rng.choice(late[-4:]))
        number = shard.send(request)
        shard.sleep(rng.choice((1,) * 12 + (TIMEOUT_MS,)))
        shard.perform(shard.machine.expire("p", shard.now))
        shard.refuses = False
        if rng.random() < 0.15:
            shard.fail_over(rng.randint(0, 2))
        if rng.random() < 0.7:
            shard.commit()
        if rng.random() < 0.6:
            shard.complete()
        answer = shard.answers[number]
        if answer is not None and not getattr(answer, "retriable", False):
            return answer
    raise AssertionError(f"{request} never succeeds")


@pytest.mark.parametrize("bumps_epoch", [False, True])
@pytest.mark.parametrize("seed", seeds(200))
def test_the_answers_match_the_decisions_beyond_the_last_epoch(seed: int, bumps_epoch: bool) -> None:
    """X4. Each transaction has a partition of its own, which identifies it in the log."""
    rng = random.Random(seed)
    producer = ProducerIdAndEpoch(1, FENCING_EPOCH - rng.randint(1, 6))
    shard, late = Shard(TransactionRecord("p", TransactionMetadata(producer, TIMEOUT_MS))), list[Any]()
    committed = []
    for number in range(20):
        add = AddPartitions("p", producer, (("t", number),))
        is_added = not isinstance(call_with_faults(shard, add, rng, late), OttlaError)
        end = EndTransaction("p", producer, is_added and rng.random() < 0.7, bumps_epoch)
        answer = call_with_faults(shard, end, rng, late)
        if isinstance(answer, OttlaError):
            assert answer.code == ErrorCode.PRODUCER_FENCED
            answer = call_with_faults(shard, InitProducer("p", TIMEOUT_MS, producer), rng, late)
        elif end.commit:
            committed.append(add.partitions)
        assert answer.epoch < FENCING_EPOCH
        if answer != producer:
            late += add, end
        producer = answer
    states = [record.metadata for record in shard.log if record.metadata]
    assert [state.partitions for state in states if state.state is TransactionState.PREPARE_COMMIT] == committed
    assert shard.decisions
    for decision in shard.decisions:
        # Partitions tell a repeated marker from that of the next transaction by this offset.
        assert shard.log[decision.offset].metadata == decision.metadata
    assert Shard(*shard.log).machine.committed == shard.machine.committed
    assert producer.producer_id != 1 or not bumps_epoch


def begin(shard: Shard, name: str, partitions: int = 1) -> Any:
    producer = shard.call(InitProducer(name, TIMEOUT_MS))
    topics = (f"{index % TRANSACTION_TOPICS_MAX:0249}" for index in range(partitions))
    return shard.call(AddPartitions(name, producer, tuple((topic, index) for index, topic in enumerate(topics))))


def test_only_unused_ids_without_a_transaction_expire_or_are_evicted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coordinator, "OWNER_BYTES_MAX", 1700)
    shard = Shard()
    shard.call(InitProducer("other", TIMEOUT_MS, principal="User:other"))
    begin(shard, "open")
    shard.fail_over(0)
    answers = [shard.call(InitProducer(name, TIMEOUT_MS)) for name in ("oldest", "old", "new")]
    assert answers[-1] == ErrorCode.COORDINATOR_NOT_AVAILABLE
    shard.sleep(coordinator.EVICTABLE_MS)
    shard.call(InitProducer("new", TIMEOUT_MS))
    assert shard.machine.committed.keys() == {"other", "open", "old", "new"}
    assert shard.call(ExpireIds(5000)) == 2
    assert Shard(*shard.log).machine.committed.keys() == {"open", "new"}
    assert shard.call(EndTransaction("old", answers[1], False, True)) == ErrorCode.INVALID_PRODUCER_ID_MAPPING


def test_partitions_are_bounded_and_the_largest_state_fits_into_a_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coordinator, "TOTAL_BYTES_MAX", 1600 << 10)
    shard = Shard()
    assert begin(shard, "a", TRANSACTION_PARTITIONS_MAX + 1) == ErrorCode.TRANSACTION_ABORTABLE
    begin(shard, "b", TRANSACTION_PARTITIONS_MAX)
    assert 500_000 < len(shard.log[-1].encoded()[1] or b"") < 0.9 * LogConfig().max_message_bytes
    assert begin(shard, "c", TRANSACTION_PARTITIONS_MAX) == ErrorCode.COORDINATOR_NOT_AVAILABLE


@pytest.mark.level("ci")
def test_a_principal_has_room_for_five_minutes_of_85_atomic_publishes_a_second_and_leaves_room_for_others() -> None:
    machine, now = TransactionCoordinator(TransactionCounters()), Timestamps(0, 0)
    outcome = TransactionMetadata(ProducerIdAndEpoch(1, 0), TIMEOUT_MS, receipt=bytes(35))

    def fill(prefix: str, metadata: TransactionMetadata) -> int:
        for count in itertools.count():
            try:
                machine.write(f"{prefix}/{count:024}", metadata, now)
            except OttlaError:
                return count
        raise AssertionError

    assert fill(coordinator.PUBLISH_PREFIX + "a" * 24, outcome) in range(85 * 300, 100 * 300)
    assert fill("producer", outcome._replace(receipt=b"")) > 10_000


def test_new_ids_are_refused_at_the_limit_while_known_ones_still_commit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coordinator, "OWNER_BYTES_MAX", 20_000)
    shard = Shard()
    running = shard.call(InitProducer("payments", TIMEOUT_MS))
    answers = [shard.call(InitProducer(f"sink-{checkpoint}", TIMEOUT_MS)) for checkpoint in range(50)]
    refusals = answers.count(ErrorCode.COORDINATOR_NOT_AVAILABLE)
    assert shard.machine._counters.refusals == refusals > 0
    shard.call(AddPartitions("payments", running, tuple(("t", index) for index in range(20))))
    assert shard.call(EndTransaction("payments", running, True, False)) == running
    assert len(shard.machine.committed) == 51 - refusals
