"""The state machine of delayed records: due times and log replay."""

from collections.abc import Iterable
from uuid import UUID

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.step import CoordinatorReply, CoordinatorStep, PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.messaging.delays.records import DelayKey, DelayRecord, DelayTarget, DelayValue
from ottla.cluster.messaging.delays.requests import ApplyChange, FinishDelay, StoreDelay
from ottla.cluster.messaging.delays.state_machine import KNOWN_MS, MARK_RETRY_MS, DelayStateMachine
from ottla.kraft.metadata.soft_state.broker_clocks import SKEW_MAX_MS

WHERE = DelayTarget("t", 0)
TOPIC_ID = UUID(int=1)
NOW = Timestamps(1000, 1_000_000)
MOST = 100


class Alarm:
    """Counts how often the alarm was set."""

    def __init__(self) -> None:
        self.rung = 0

    def set(self) -> None:
        self.rung += 1


class Log:
    """A state machine and its log, connected as in a shard."""

    def __init__(self) -> None:
        self.records: list[DelayRecord] = []
        self.alarm = Alarm()
        self.machine = DelayStateMachine(self.alarm)
        self.machine.loaded(NOW)

    def keep(self, step: CoordinatorStep[DelayRecord]) -> None:
        self.machine.next_at(len(self.records))
        self.records += step.records
        self.machine.replay(step.records)

    def take(self, request: int, due_ms: int, delay_ms: int | None = None) -> CoordinatorStep[DelayRecord]:
        kept = DelayValue(due_ms, TOPIC_ID, 1, b"batch")
        step = StoreDelay(DelayKey(WHERE, request), kept, delay_ms).decide(self.machine, PendingReply(1), NOW)
        self.keep(step)
        return step

    def deliver(self, names: Iterable[str]) -> None:
        for step in FinishDelay(str(WHERE), list(names)).steps(self.machine, NOW):
            self.keep(step)

    def again(self, wall_ms: int = NOW.wall_ms, uncertain_ms: int = 0) -> DelayStateMachine:
        """Replay the log after a failover."""
        machine = DelayStateMachine(Alarm(), lambda: uncertain_ms)
        for offset, record in enumerate(self.records):
            machine.next_at(offset)
            machine.read(*record.encoded(), NOW)
        assert list(machine.read_all()) == []
        machine.loaded(Timestamps(0, wall_ms))
        return machine


def due(machine: DelayStateMachine, wall_ms: int) -> list[int]:
    """The requests that are due."""
    return [DelayKey.parse(each.name).request for each in machine.due(wall_ms, MOST)]


def test_while_clocks_differ_a_batch_may_have_been_sent_by_the_latest_of_them() -> None:
    log, day_ms = Log(), 86_400_000
    log.take(1, NOW.wall_ms + day_ms)
    for uncertain_ms in (0, day_ms):
        machine = log.again(uncertain_ms=uncertain_ms)
        assert machine.may_be_sent(*machine.waiting.values()) == bool(uncertain_ms)


def test_due_batches_are_ordered_by_time_then_arrival() -> None:
    log = Log()
    for request, due_ms in ((5, 300), (4, 200), (3, 300), (2, 300), (1, 400)):
        log.take(request, due_ms)
    assert due(log.machine, 199) == []
    assert log.machine.first_due_ms == 200
    assert due(log.machine, 300) == [4, 5, 3, 2]
    assert due(log.machine, 300) == []
    assert due(log.again(), 400) == [4, 5, 3, 2, 1]


def test_a_repeated_request_is_stored_once() -> None:
    log = Log()
    assert log.take(1, 200).records
    assert log.take(1, 900) == CoordinatorStep[DelayRecord](answers=[CoordinatorReply(PendingReply(1), None)])
    assert due(log.machine, 1000) == [1]


def test_a_request_repeated_during_its_write_is_due_once() -> None:
    log = Log()
    first, second = (
        StoreDelay(DelayKey(WHERE, 1), DelayValue(due_ms, TOPIC_ID, 1, b""), None).decide(
            log.machine, PendingReply(1), NOW
        )
        for due_ms in (200, 201)
    )
    log.keep(first)
    log.keep(second)
    assert due(log.machine, 1000) == [1]


def test_a_delay_counts_from_when_the_coordinator_takes_it() -> None:
    log = Log()
    log.take(1, 5, delay_ms=70)
    assert log.machine.first_due_ms == NOW.wall_ms + 70


def test_the_alarm_fires_for_an_earlier_due_time() -> None:
    log = Log()
    heard = []
    for request, due_ms in enumerate((300, 400, 300, 200)):
        before = log.alarm.rung
        log.take(request, due_ms)
        heard.append(log.alarm.rung > before)
    assert heard == [True, False, False, True]


def test_a_delivered_batch_stays_removed_after_a_failover() -> None:
    log = Log()
    log.take(1, 200)
    log.take(2, 200)
    (one, _) = log.machine.due(200, MOST)
    log.deliver([one.name])
    assert list(log.machine.waiting) == [str(DelayKey(WHERE, 2))]
    assert due(log.again(), 200) == [2]


def test_a_failed_write_of_a_delivery_is_retried() -> None:
    log = Log()
    log.take(1, 200)
    name = str(DelayKey(WHERE, 1))
    (step,) = FinishDelay(str(WHERE), [name]).steps(log.machine, NOW)
    assert step.on_failure is not None
    assert step.on_failure(CoordinatorNotAvailableError("too few replicas")) == CoordinatorStep()
    assert name in log.machine.waiting
    agadelay_ms = log.machine.next_deadline_ms(str(WHERE))
    assert agadelay_ms == NOW.now_ms + MARK_RETRY_MS
    assert log.machine.expire(str(WHERE), Timestamps(agadelay_ms - 1, 0)) == CoordinatorStep()
    log.keep(log.machine.expire(str(WHERE), Timestamps(agadelay_ms, 0)))
    assert not log.machine.waiting
    assert log.machine.next_deadline_ms(str(WHERE)) is None


def test_the_marks_that_have_failed_during_a_long_outage_are_written_in_portions() -> None:
    log, key, later = Log(), str(WHERE), Timestamps(NOW.now_ms + MARK_RETRY_MS, 0)
    for request in range(2500):
        log.take(request, 200)
    log.machine.delivered(key, list(log.machine.waiting), NOW).on_failure(CoordinatorNotAvailableError("full"))
    sizes = []
    while log.machine.next_deadline_ms(key) is not None:
        log.keep(step := log.machine.expire(key, later))
        sizes.append(len(step.records))
    assert (sizes, log.machine.waiting) == ([1000, 1000, 500], {})


def test_a_batch_that_may_be_in_delivery_keeps_its_partition_after_a_failover() -> None:
    """The old clock may have been ahead. Batches that cannot be in delivery yet may follow their key."""
    log = Log()
    log.take(1, NOW.wall_ms - 1)
    log.take(2, NOW.wall_ms + SKEW_MAX_MS)
    log.take(3, NOW.wall_ms + SKEW_MAX_MS + 1)
    late_ms = NOW.wall_ms + 2 * SKEW_MAX_MS
    assert [each.known_until_ms for each in log.machine.due(late_ms, MOST)] == [0] * 3
    first, second, third = log.again().due(late_ms, MOST)
    assert first.known_until_ms == first.due_ms + KNOWN_MS
    assert second.known_until_ms == second.due_ms + KNOWN_MS
    assert third.known_until_ms == 0


def test_a_batch_is_split_atomically() -> None:
    log = Log()
    log.take(1, 200)
    old, other = DelayKey(WHERE, 1), DelayKey(DelayTarget("t", 1), 1)
    parts = [DelayRecord(str(name), DelayValue(200, TOPIC_ID, 2, b"")) for name in (old, other)]
    step = ApplyChange(parts, log.machine.locks.take({str(old)})).decide(log.machine, PendingReply(1), NOW)
    assert not any(each.stands_alone for each in step.records)
    log.keep(step)
    assert set(log.machine.waiting) == set(log.again().waiting) == {str(old), str(other)}
    assert due(log.machine, 200) == [1, 1]


def test_due_batches_carry_their_log_offsets() -> None:
    log = Log()
    log.take(1, 200)
    log.take(2, 200)
    log.deliver([str(DelayKey(WHERE, 1))])
    log.take(3, 100)
    for machine in (log.machine, log.again()):
        assert [each.offset for each in machine.due(200, MOST)] == [3, 1]


def test_batches_that_are_removed_long_before_their_time_leave_no_memory_behind() -> None:
    log = Log()
    log.take(0, 100)
    for request in range(1, 10_000):
        log.take(request, 10**12)
        log.deliver([str(DelayKey(WHERE, request))])
    assert len(log.machine._by_time) < 3000
    assert due(log.machine, 10**12) == [0]
