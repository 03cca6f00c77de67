"""Effects happen in order per key, and no record is lost or skipped, despite kills, zombies and failures."""

from copy import copy

import pytest

from ottla.retries.core import retry_summary
from ottla.retries.core.actions import HandlerCall, ResolveRetry, SendToDeadLetters, StoreAttempt, StoreForRetry
from ottla.retries.core.attempts import RUNNING, UNTRIED, Attempts
from ottla.retries.core.control import PartitionControl, PurgeMark
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.finished_offsets import decode, encode
from ottla.retries.core.key_scheduler import NEVER_MS, HandlerLimits
from ottla.retries.core.log_cleaning import rewriting_steps
from ottla.retries.core.policy import AfterExhaustion, Exponential, Failure, Retry
from ottla.retries.core.process_calls import ProcessCalls
from ottla.retries.core.redrive import Redrive, RedrivenRecord
from ottla.retries.core.retry_log_records import RetryLogRecord, RetryRecordType, attempt_mark
from ottla.retries.core.retry_log_state import RecordLocation, RetryLogState
from ottla.retries.core.retry_summary import RetrySummary
from tests.ottla.retries.world import KEYS, World
from tests.support.seeds import seeds

RETRY = Retry(attempts=8, backoff=Exponential("100ms", "2s"), in_memory=2, in_memory_for="400ms", outage_timeout="5m")
CRASHED = attempt_mark(RetryRecordType.ATTEMPT, 7, -1, UNTRIED.before_call(0, 0, alone=False, crashes=1))
"""The retry log's entry if a process died while it handled record 7."""


def check(world: World) -> None:
    """Check for loss and for order per key. A redriven dead letter may come late, unless its key waits for it."""
    waits = world.retry.after_exhaustion is not AfterExhaustion.SKIP
    died = {each.offset for each in world.dead_letters}
    firsts: dict[int, int] = {}
    for place, effect in enumerate(world.effects):
        firsts.setdefault(effect.offset, place)
    assert set(firsts) == set(range(len(world.source))), "a record has had no effect"
    by_key: dict[bytes, int] = {}
    for record in world.source:
        if record.key is not None and (waits or record.offset not in died):
            assert firsts[record.offset] > by_key.get(record.key, -1), "a record overtook its key"
            by_key[record.key] = firsts[record.offset]
    by_owner: dict[tuple[int, bytes], int] = {}
    for effect in world.effects:
        key = world.source[effect.offset].key
        if key is not None and effect.offset not in died:
            assert effect.offset > by_owner.get((effect.owner, key), -1), "an owner went back"
            by_owner[effect.owner, key] = effect.offset
    if not world.zombies_work:
        alive = [each for each in world.effects if each.offset not in died]
        lasts = {world.source[each.offset].key: each.offset for each in alive}
        for record in world.source:
            if record.key is not None and record.offset not in died:
                assert lasts[record.key] >= record.offset, "an old one came last"


@pytest.mark.level("ci")
@pytest.mark.parametrize("after", AfterExhaustion)
@pytest.mark.parametrize("together", [False, True])
@pytest.mark.parametrize(("rebalances", "zombies_work"), [(0, True), (1, True), (6, True), (6, False)])
def test_each_key_keeps_its_order(rebalances: int, zombies_work: bool, together: bool, after: AfterExhaustion) -> None:
    retry = copy(RETRY)
    retry.after_exhaustion = after
    # Without zombies the check is stricter, and one of the mutants needs more than 20 seeds.
    for seed in seeds(20 if zombies_work else 50):
        world = World(seed, retry, zombies_work=zombies_work, together=together, deadly=rebalances == 6)
        try:
            world.run(rebalances)
            check(world)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from None


@pytest.mark.parametrize(("rebalances", "zombies_work"), [(0, True), (6, True), (6, False)])
def test_each_key_keeps_its_order_while_a_node_moves_those_that_block(rebalances: int, zombies_work: bool) -> None:
    for seed in seeds(50):
        world = World(seed, RETRY, zombies_work=zombies_work, on_node=True)
        try:
            world.run(rebalances)
            check(world)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from None


@pytest.mark.parametrize(("on_node", "together"), [(True, False), (False, False), (False, True)])
def test_each_key_keeps_its_order_although_copies_are_refused(on_node: bool, together: bool) -> None:
    for seed in seeds(40):
        world = World(seed, RETRY, zombies_work=False, together=together, on_node=on_node, refuses_copies=True)
        try:
            world.run(6)
            check(world)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from None


@pytest.mark.parametrize("after", AfterExhaustion)
@pytest.mark.parametrize("rebalances", [0, 6])
def test_only_records_that_are_wrong_are_given_up(rebalances: int, after: AfterExhaustion) -> None:
    """A record is not given up for failing in an outage, or because another one killed the process: see `World`."""
    retry = copy(RETRY)
    retry.after_exhaustion, retry.attempts = after, 4
    # With the first seed, a record is running when its process ends, and first fails in a later outage.
    for seed in (202612310018, *seeds(20)):
        world = World(seed, retry, deadly=rebalances == 6, outages=3)
        try:
            world.run(rebalances)
            check(world)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from None


@pytest.mark.parametrize("after", AfterExhaustion)
@pytest.mark.parametrize("together", [False, True])
def test_after_a_reset_every_record_is_handled_in_order(together: bool, after: AfterExhaustion) -> None:
    retry = copy(RETRY)
    retry.after_exhaustion = after
    for seed in seeds(30):
        world = World(seed, retry, together=together, deadly=True, outages=seed % 2)
        try:
            world.run(8, resets=True)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from None
        exempt = world.skipped | {dead_letter.offset for dead_letter in world.dead_letters}
        firsts = dict.fromkeys(effect.offset for effect in world.effects if effect.offset not in exempt)
        for key in filter(None, KEYS):
            offsets = [offset for offset in firsts if world.source[offset].key == key]
            assert offsets == sorted(offsets), f"seed {seed}: a record overtook its key"


def begun(engine: RetryEngine, now_ms: int) -> list[HandlerCall]:
    """Begin and return all calls that may run now."""
    return list(iter(lambda: engine.begin_call(now_ms), None))


@pytest.mark.parametrize("redriven_offset", [0, 15])
def test_a_redrive_lets_no_record_reach_the_retry_log_before_a_running_one_of_its_key(redriven_offset: int) -> None:
    """The next owner would take the running record for finished."""
    engine = RetryEngine(RETRY, RetryLogState(), 10, "")
    engine.on_fetch([(10, b"a", 0)])
    assert len(begun(engine, 0)) == 1
    engine.on_redrive(b"a", Redrive([RedrivenRecord(redriven_offset, 0, 0)]), at=0)
    engine.on_fetch([(17, b"a", 0)])
    assert engine.take_actions() == []
    engine.on_failure(10, Failure(False), 0)
    assert [action.offset for action in engine.take_actions() if isinstance(action, StoreForRetry)] == [10, 17]


def write_all(engine: RetryEngine, state: RetryLogState) -> list[int]:
    """Carry out the engine's actions, apply its resolutions to `state`, and return the new dead letters."""
    dead_letters = []
    while actions := engine.take_actions():
        for action in actions:
            if isinstance(action, ResolveRetry):
                mark = RetryLogRecord(RetryRecordType.RESOLVED, -1, action.offset, action.dead_letter, how=action.how)
                state.read(0, action.key, mark)
            elif isinstance(action, SendToDeadLetters):
                dead_letters.append(action.offset)
            engine.on_write(action, 0)
    return dead_letters


@pytest.mark.parametrize("after", [AfterExhaustion.SKIP, AfterExhaustion.FOLLOW])
@pytest.mark.parametrize("fails", [False, True])
def test_a_dead_letter_of_a_batch_waits_for_the_earlier_records_of_its_key(after: AfterExhaustion, fails: bool) -> None:
    retry, state = copy(RETRY), RetryLogState()
    retry.after_exhaustion = after
    engine = RetryEngine(retry, RetryLogState(), 10, "", HandlerLimits(together=True))
    engine.on_fetch([(10, b"a", 0), (11, b"a", 0)])
    assert len(begun(engine, 0)) == 2
    engine.on_failure(11, Failure(non_retryable=True), 0)
    assert (write_all(engine, state), begun(engine, 0), state.has_left_source(10, b"a")) == ([], [], False)
    if fails:
        engine.on_failure(10, Failure(non_retryable=False), 0)
    else:
        engine.on_success(10)
    assert 11 in write_all(engine, state)


def test_the_records_of_a_closed_key_wait_for_the_one_that_runs() -> None:
    retry, state = copy(RETRY), RetryLogState()
    retry.after_exhaustion = AfterExhaustion.FOLLOW
    engine = RetryEngine(retry, RetryLogState(), 10, "")
    engine.on_fetch([(10, b"a", 0), (11, b"a", 0)])
    assert len(begun(engine, 0)) == 1
    engine.on_redrive(b"a", Redrive([RedrivenRecord(5, 0, 0)]), at=0)
    engine.on_redrive(b"a", Redrive(given_up=[5]), at=0)
    assert (write_all(engine, state), state.has_left_source(10, b"a")) == ([5], False)
    engine.on_success(10)
    assert write_all(engine, state) == [11]


def test_a_crash_repeats_no_committed_record() -> None:
    engine = RetryEngine(RETRY, RetryLogState(), 0, "")
    records = [(offset, b"%d" % offset, 0) for offset in range(10)]
    engine.on_fetch(records)
    assert len(begun(engine, 0)) == 10
    for offset in (1, 2, 3, 5, 9):
        engine.on_success(offset)
    committed, metadata = engine.position(0)
    assert committed == 0
    again = RetryEngine(RETRY, RetryLogState(), committed, metadata)
    again.on_fetch(records)
    assert [each.offset for each in begun(again, 0)] == [0, 4, 6, 7, 8]
    assert again.position(0) == (committed, metadata)


def test_only_the_failing_key_waits() -> None:
    engine = RetryEngine(RETRY, RetryLogState(), 0, "")
    engine.on_fetch([(0, b"a", 0), (1, b"a", 0), (2, b"b", 0)])
    assert begun(engine, 0) == [HandlerCall(0, 1, None), HandlerCall(2, 1, None)]
    engine.on_failure(0, Failure(), 0)
    engine.on_success(2)
    assert engine.position(0)[0] == 0
    assert begun(engine, 99) == []
    assert begun(engine, 100) == [HandlerCall(0, 2, None)]
    engine.on_failure(0, Failure(), 100)
    first, second = engine.take_actions()
    assert (first, second) == (StoreForRetry(0, Attempts(2, 300, failed_ms=0, proven=True)), StoreForRetry(1, UNTRIED))
    engine.on_write(first, 7)
    engine.on_write(second, 8)
    committed, metadata = engine.position(0)
    assert (committed, retry_summary.read(metadata)) == (3, RetrySummary(waiting=2, due_ms=300))
    engine.on_fetch([(3, b"a", 0), (4, b"b", 0)])
    assert begun(engine, 100) == [HandlerCall(4, 1, None)]
    assert engine.take_actions() == [StoreForRetry(3, UNTRIED)]
    assert begun(engine, 300) == []
    (attempt,) = engine.take_actions()
    engine.on_write(attempt, 9)
    assert begun(engine, 300) == [HandlerCall(0, 3, RecordLocation(7))]


def test_retries_leave_half_of_the_slots_to_others() -> None:
    retry_state = RetryLogState()
    for offset in range(40):
        retry_state.read(offset, b"%d" % offset, RetryLogRecord(RetryRecordType.IN_RETRY_LOG, -1, offset, attempts=1))
    engine = RetryEngine(RETRY, retry_state, 40, "")
    assert not begun(engine, 0)
    assert sum(isinstance(each, StoreAttempt) for each in engine.take_actions()) == 8
    engine.on_fetch([(40 + offset, b"new %d" % offset, 0) for offset in range(40)])
    assert len(begun(engine, 0)) == 8


def test_an_attempt_of_a_crash_suspect_is_stored_before_it_runs() -> None:
    retry_state = RetryLogState()
    retry_state.read(0, b"a", CRASHED)
    engine = RetryEngine(RETRY, retry_state, 6, "", calls=ProcessCalls().join())
    engine.on_fetch([(6, b"a", 0), (7, b"b", 0)])
    assert begun(engine, 0) == [HandlerCall(6, 1, None)]
    (attempt,) = engine.take_actions()
    assert isinstance(attempt, StoreAttempt)
    assert (attempt.tries.how, attempt.tries.calls, attempt.tries.counted) == (RUNNING, 2, 1)
    assert not begun(engine, 0)
    engine.on_write(attempt, 1)
    assert begun(engine, 0) == [HandlerCall(7, 2, None)]


def test_nothing_of_a_key_is_stored_for_retry_while_one_of_its_records_runs() -> None:
    engine = RetryEngine(RETRY, RetryLogState(), 10, "")
    engine.on_fetch([(10, b"a", 0), (11, b"a", 0)])
    assert begun(engine, 0) == [HandlerCall(10, 1, None)]
    engine.on_redrive(b"a", Redrive([RedrivenRecord(5, 0, 0)]), at=0)
    assert not engine.take_actions(), "a crash now would take 10 for finished"
    engine.on_success(10)
    assert engine.take_actions() == [StoreForRetry(11, UNTRIED)]


def test_a_batch_waits_for_a_record_whose_attempt_is_stored_first() -> None:
    retry_state = RetryLogState()
    retry_state.read(0, b"a", CRASHED)
    engine = RetryEngine(RETRY, retry_state, 7, "", HandlerLimits(together=True), calls=ProcessCalls().join())
    engine.on_fetch([(7, b"a", 0), (8, b"a", 0)])
    assert not begun(engine, 0)
    (attempt,) = engine.take_actions()
    engine.on_write(attempt, 1)
    assert [each.offset for each in begun(engine, 0)] == [7, 8]


def next_owner(
    engine: RetryEngine, retry_state: RetryLogState, records: list[tuple[int, bytes, int]], retry: Retry | None = None
) -> RetryEngine:
    """Return the next owner's engine, which has read the previous owner's writes and fetched the same records."""
    for at, act in enumerate(engine.take_actions()):
        assert isinstance(act, StoreAttempt)
        retry_state.read(at, None, attempt_mark(RetryRecordType.ATTEMPT, act.offset, act.dead_letter, act.tries))
    found = RetryEngine(retry or Retry(attempts=3), retry_state, 0, "")
    found.on_fetch(records)
    return found


def test_only_the_record_that_ends_its_consumer_is_given_up() -> None:
    """One record breaks its stream on each delivery, and takes all other records in flight with it."""
    records = [(offset, b"%d" % offset, 0) for offset in range(10)]
    retry_state = RetryLogState()
    engine = next_owner(RetryEngine(RETRY, retry_state, 0, ""), retry_state, records)
    for attempt in (1, 2):
        runs = begun(engine, 0)
        assert [(each.offset, each.attempt, each.alone) for each in runs] == [
            (offset, attempt, False) for offset in range(10)
        ]
        assert not any(engine.on_abandon(each.offset, 0, alone=False) for each in runs)
        engine = next_owner(engine, retry_state, records)
    assert not begun(engine, 0), "others go first"
    last = begun(engine, engine.next_due_ms)
    assert len(last) == 10
    assert all(each.alone and each.attempt == 3 for each in last)
    assert not engine.on_abandon(3, 0, alone=False)
    assert engine.on_abandon(4, 0, alone=True)
    assert [each.offset for each in engine.take_actions() if isinstance(each, SendToDeadLetters)] == [4]


def test_cleaning_the_retry_log_keeps_the_attempts_of_a_record_in_memory() -> None:
    engine = RetryEngine(Retry(attempts=3), RetryLogState(), 0, "")
    engine.on_fetch([(0, b"failed", 0), (1, b"running", 0)])
    begun(engine, 0)
    engine.on_failure(0, Failure(after_ms=0, must_log=True), 0)
    assert [(mark.offset, mark.attempts) for mark in engine.attempt_marks()] == [(0, 1)]


def cleaned(engine: RetryEngine, retry_state: RetryLogState) -> RetryLogState:
    """Apply what a cleaning writes to the state of a log, and return that state."""
    for step in rewriting_steps(engine):
        for written in step:
            retry_state.read(0, written.key, written.mark, written.value)
    return retry_state


def redrive_of(dead_letter: int) -> Redrive:
    """Return the redrive of a dead letter of record 7."""
    return Redrive([RedrivenRecord(7, dead_letter, dead_letter)])


@pytest.mark.parametrize("comes_from", ["source", "retry log", "dead letters"])
@pytest.mark.parametrize("is_under_new_claim", [False, True])
def test_cleaning_the_retry_log_keeps_the_redrive_of_a_busy_record(comes_from: str, is_under_new_claim: bool) -> None:
    """The dead letter counts as redriven, so nothing else would bring the record back."""
    before, after = RetryLogState(), RetryLogState()
    redrive = RetryLogRecord(RetryRecordType.REDRIVE)
    if comes_from == "retry log":
        before.read(0, b"a", RetryLogRecord(RetryRecordType.IN_RETRY_LOG, offset=7))
    elif comes_from == "dead letters":
        before.read(0, b"a", redrive, redrive_of(0).value())
    engine = RetryEngine(RETRY, before, 7, "")
    engine.on_fetch([(7, b"a", 0)])
    engine.on_redrive(b"a", Redrive(given_up=[7]), at=0)
    engine.on_redrive(b"a", redrive_of(1), at=0)
    if is_under_new_claim:
        after.read(0, b"a", redrive, redrive_of(1).value())
    cleaned(engine, after)
    assert write_all(engine, after) == [7]
    assert [(waiting.offset, waiting.dead_letter) for waiting in after.waiting()] == [(7, 1)]


def test_cleaning_the_retry_log_keeps_that_a_user_has_given_up_a_running_record() -> None:
    retry_state = RetryLogState()
    retry_state.read(0, b"a", RetryLogRecord(RetryRecordType.IN_RETRY_LOG, offset=7))
    engine = RetryEngine(RETRY, retry_state, 8, "")
    assert len(begun(engine, 0)) == 1
    engine.on_redrive(b"a", Redrive(given_up=[7]), at=0)
    assert write_all(RetryEngine(RETRY, cleaned(engine, RetryLogState()), 8, ""), RetryLogState()) == [7]


def test_the_next_owner_makes_no_second_dead_letter_of_a_record_that_blocks_its_key() -> None:
    retry = copy(RETRY)
    retry.after_exhaustion = AfterExhaustion.BLOCK

    def given_up() -> RetryLogState:
        retry_state = RetryLogState()
        retry_state.read(0, b"a", RetryLogRecord(RetryRecordType.IN_RETRY_LOG, offset=7))
        retry_state.read(1, b"a", RetryLogRecord(RetryRecordType.REDRIVE), Redrive(given_up=[7]).value())
        return retry_state

    engine = RetryEngine(retry, given_up(), 8, "")
    (dead_letter,) = engine.take_actions()
    engine.on_write(dead_letter, 0)
    assert next_owner(engine, given_up(), [], retry).take_actions() == []


def test_a_record_may_succeed_before_its_failed_attempt_is_written() -> None:
    engine = RetryEngine(Retry(attempts=3), RetryLogState(), 0, "")
    engine.on_fetch([(0, b"key", 0)])
    begun(engine, 0)
    engine.on_failure(0, Failure(after_ms=0, must_log=True), 0)
    (action,) = engine.take_actions()
    begun(engine, 0)
    engine.on_success(0)
    assert engine.key_of(0) == 0
    engine.on_write(action, 0)


def test_the_position_passes_deleted_records_that_the_last_commit_lists_as_finished() -> None:
    before = RetryEngine(RETRY, RetryLogState(), 0, "")
    before.on_fetch([(offset, None, 0) for offset in range(5)])
    for call in begun(before, 0)[1:]:
        before.on_success(call.offset)
    engine = RetryEngine(RETRY, RetryLogState(), *before.position(0))
    for offset in (0, 100):
        engine.on_fetch([(offset, None, 0)])
        engine.on_success(*(call.offset for call in begun(engine, 0)))
    assert engine.position(0) == (101, encode(101, ()))


def test_exact_commits_list_every_finished_record_however_many_are_fetched() -> None:
    """One key is stuck, and another one alternates with it. The next owner continues with the same commit."""
    limits, records = HandlerLimits(exact_commits=True), [(n, b"%d" % (n % 2), 0) for n in range(10_000)]
    engine, finished = RetryEngine(RETRY, RetryLogState(), 0, "", limits), list[int]()
    engine.on_fetch(records)
    while (call := engine.begin_call(0)) is not None:
        if call.offset:
            engine.on_success(call.offset)
            finished.append(call.offset)
    committed, metadata = engine.position(0)
    assert [span.start for span in decode(committed, metadata)] == finished

    for owner in (engine, RetryEngine(RETRY, RetryLogState(), committed, metadata, limits)):
        assert owner.room
        if owner is engine:
            owner.on_cancel(0)
        else:
            owner.on_fetch(records)
        rest = []
        while (call := owner.begin_call(0)) is not None:
            owner.on_success(call.offset)
            rest.append(call.offset)
        assert sorted(finished + rest) == list(range(10_000))


def test_a_purge_leaves_only_the_remaining_keys_scheduled() -> None:
    """Otherwise one `begin_call` would visit all purged keys, and block the event loop."""
    state = RetryLogState()
    for offset, due_ms in enumerate((5, 5000, 9000, 5)):
        state.read(offset, b"%d" % offset, RetryLogRecord(RetryRecordType.IN_RETRY_LOG, -1, offset, -1, 1, due_ms))
    engine = RetryEngine(RETRY, state, 4, "")
    engine.advance_to(10)
    engine.on_control(PartitionControl(purge=PurgeMark(end=2)))
    engine.purge_next(10)
    assert (engine.next_due_ms, len(engine._scheduler._ready_retries)) == (9000, 1)
    engine.on_control(PartitionControl(purge=PurgeMark(end=4)))
    engine.purge_next(10)
    assert (engine.next_due_ms, engine._scheduler.has_keys) == (NEVER_MS, False)
