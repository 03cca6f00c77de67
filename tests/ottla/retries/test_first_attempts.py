"""Records without a queue for their key follow the same rules as all others."""

from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.key_scheduler import HandlerLimits
from ottla.retries.core.policy import Failure, Retry
from ottla.retries.core.redrive import Redrive
from ottla.retries.core.retry_log_state import RetryLogState


def engine_with(keys: str, limits: HandlerLimits) -> RetryEngine:
    """Return an engine that has fetched a record for each letter."""
    engine = RetryEngine(Retry(), RetryLogState(), 0, "", limits)
    assert engine.on_fetch([(offset, key.encode(), 0) for offset, key in enumerate(keys)])
    return engine


def begun(engine: RetryEngine) -> list[int]:
    """Begin all records that may run now."""
    return [call.offset for call in iter(lambda: engine.begin_call(0), None)]


def test_a_record_waits_for_its_key_and_for_a_slot() -> None:
    engine = engine_with("aabcd", HandlerLimits(3))
    assert begun(engine) == [0, 2, 3]
    assert not any(map(engine.is_finished, range(5)))
    engine.on_success(2)
    assert begun(engine) == [4]
    engine.on_success(0)
    assert begun(engine) == [1]
    assert (engine.first_unfinished, engine.waiting, engine.waiting_for_retry) == (1, 3, 0)


def test_missing_offsets_are_not_handed_out() -> None:
    engine = engine_with("a", HandlerLimits())
    engine.on_fetch([(1, b"b", 0), (3, b"c", 0)])
    engine.on_fetch([(4, b"d", 0)])
    assert begun(engine) == [0, 1, 3, 4]


def test_batches_are_finished_in_one_step() -> None:
    engine = engine_with("aabab", HandlerLimits(3, together=True))
    for offsets in (range(3), range(3, 5)):
        assert engine.begin_batch(0) == offsets
        assert not engine.begin_batch(0)
        engine.on_batch_success(offsets)
        assert engine.position(0) == (offsets.stop, f"ottla1:{offsets.stop}:")


def test_a_batch_that_was_moved_to_the_queues_meanwhile_is_finished() -> None:
    engine = engine_with("aaba", HandlerLimits(3, together=True))
    offsets = engine.begin_batch(0)
    engine.on_redrive(b"z", Redrive(), at=0)
    engine.on_batch_success(offsets)
    assert (engine.first_unfinished, begun(engine)) == (3, [3])


def test_no_batch_overtakes_a_failed_record() -> None:
    engine = engine_with("ab", HandlerLimits(2, together=True))
    engine.begin_batch(0)
    engine.on_success(0)
    engine.on_failure(1, Failure(), 0)
    engine.on_fetch([(2, b"b", 0), (3, b"a", 0), (4, b"a", 0)])
    assert not engine.begin_batch(0)
    assert begun(engine) == [3, 4]
