"""What a partition's owner says about its unfinished records, directly and in its commits."""

import random

from ottla.retries.core import finished_offsets, retry_summary
from ottla.retries.core.actions import ResolveRetry, StoreAttempt, StoreForRetry
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.key_scheduler import HandlerLimits
from ottla.retries.core.partition_work import CALLS_MAX, PartitionWork, RunningCall, calls_in, work_in
from ottla.retries.core.policy import Exponential, Failure, Retry
from ottla.retries.core.process_calls import ProcessCalls
from ottla.retries.core.queue_figures import QueueFigures, count_jobs, total_figures, with_stored_retries, without_owner
from ottla.retries.core.retry_log_state import RetryLogState
from tests.support.seeds import seeds

RETRY = Retry(attempts=10_000, backoff=Exponential("100ms", "2s"), in_memory=2, outage_timeout="0s")
LARGEST = 2**53


def app_engine(committed=0, concurrency=8):
    return RetryEngine(RETRY, RetryLogState(), committed, "", HandlerLimits(concurrency), calls=ProcessCalls().join())


def test_an_apps_commit_counts_what_its_handlers_have_done():
    for seed in seeds(20):
        rng, engine = random.Random(seed), app_engine()
        unfinished, retried, running, attempts, keys, end = set(), set(), {}, {}, {}, 0
        for now_ms in range(0, 10_000, 50):
            # Markers lie between some records.
            for _ in range(rng.randrange(2)):
                keys[end] = rng.choice([None, b"a", b"b", b"c"])
                engine.on_fetch([(end, keys[end], 0)])
                unfinished.add(end)
                end += rng.choice([1, 1, 2])
                engine.skip_to(end)
            if running and rng.random() < 0.7:
                del running[offset := rng.choice(sorted(running))]
                if rng.random() < 0.4:
                    engine.on_failure(offset, Failure(), now_ms)
                    retried.add(offset)
                else:
                    engine.on_success(offset)
                    unfinished.remove(offset)
            while (call := engine.begin_call(now_ms)) or engine.has_actions:
                if call:
                    attempts[call.offset] = attempts.get(call.offset, 0) + 1
                    running[call.offset] = RunningCall(now_ms, call.offset, attempts[call.offset])
                for action in engine.take_actions():
                    assert isinstance(action, StoreForRetry | StoreAttempt | ResolveRetry)
                    retried |= {action.offset} if isinstance(action, StoreForRetry) else set()
                    engine.on_write(action, 0)
            offset, metadata = engine.position(now_ms)
            work = work_in(offset, metadata)
            waiting = unfinished - running.keys()
            delayed = {each for each in waiting & retried if engine.attempts_of(each).due_ms > now_ms}
            expected = QueueFigures(len(waiting - delayed), len(running), len(delayed))
            assert count_jobs(work, end - work.offset - work.passed, None) == expected, seed
            assert work.oldest == min(unfinished, default=end), seed
            assert calls_in(metadata) == sorted(running.values()), seed


def test_a_commit_stays_below_kafkas_limit_and_keeps_its_ranges_and_its_summary():
    engine = app_engine(LARGEST, concurrency=10_000)
    engine.on_fetch([(LARGEST + number, None, 0) for number in range(4000)])
    calls = list(iter(lambda: engine.begin_call(LARGEST), None))
    engine.on_failure(LARGEST, Failure(after_ms=60_000), LARGEST)
    for action in engine.take_actions():
        engine.on_write(action, 0)
    assert len(calls_in(engine.position(0)[1])) == CALLS_MAX
    for number, call in enumerate(calls[2::2], 1):
        engine.on_success(call.offset)
        if number % 100 == 0:
            offset, metadata = engine.position(0)
            assert len(metadata) < 4096
            assert len(finished_offsets.decode(offset, metadata)) >= min(number, 1400)
            assert retry_summary.read(metadata).waiting == 1


def test_what_an_earlier_release_does_not_commit_is_unknown():
    work = work_in(5, finished_offsets.encode(5, [finished_offsets.OffsetRange(6, 9)]) + ";retries=2,due_ms=0,outage=0")
    assert work == PartitionWork(5, passed=3, in_retry_log=2)
    assert count_jobs(work, 1, None) == QueueFigures()
    assert count_jobs(without_owner(work, 0), 1, None) == QueueFigures(in_progress=0)
    stored = PartitionWork(0, in_retry_log=3, retrying=1)
    assert count_jobs(with_stored_retries(without_owner(work, 0), stored), 1, None) == QueueFigures(3, 0, 1, None)
    assert work_in(5, "a plain consumer's") is None


def test_a_total_is_unknown_if_a_part_is():
    assert total_figures([QueueFigures(1, 2, 3, 4.0), QueueFigures(None, 1, 0, 9.0)]) == QueueFigures(None, 3, 3, 9.0)
