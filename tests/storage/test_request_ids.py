"""Repeated Publish requests are recognized by the log that contains them (G4)."""

import random
import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.records.batch import BatchHeader
from ottla.records.errors import InvalidRecordError
from ottla.simulator.disk import SimDisk
from ottla.storage.append_times import AppendTimes
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from ottla.storage.producers import producer_state, request_ids
from ottla.storage.producers.producer_state import BatchMetadata, ProducerStates
from ottla.storage.producers.request_ids import FIRST_ID, KEPT_MS, REQUESTS_MAX, RequestEntry, RequestTable, id_of
from tests.storage.batches import NOW_MS, batch, run


def request(name: str, count: int = 1, *, epoch: int = 0, sequence: int = 0) -> BatchHeader:
    """Return the header of a request's batch."""
    return BatchHeader(
        0, 100, 0, 2, 0, 0, count - 1, 0, 0, id_of(name), epoch, sequence, count
    )  # fmt: skip


def test_request_ids_are_above_all_allocated_producer_ids() -> None:
    ids = {id_of(f"request {number}") for number in range(1000)}
    assert len(ids) == 1000
    assert all(FIRST_ID <= each < 2**63 for each in ids)


def test_a_repeated_request_is_found_with_its_offsets() -> None:
    states = ProducerStates()
    assert states.check(request("one", 3)) is None
    states.update(request("one", 3), 7, NOW_MS)
    assert states.check(request("one", 3)) == BatchMetadata(0, 2, 7, 9)
    assert states.check(request("two", 3)) is None


@pytest.mark.parametrize("wrong", [request("one", 2), request("one", epoch=1), request("one", sequence=1)])
def test_a_used_id_with_another_batch_is_rejected(wrong: BatchHeader) -> None:
    states = ProducerStates()
    states.update(request("one"), 0, NOW_MS)
    with pytest.raises(InvalidRecordError):
        states.check(wrong)


def test_requests_do_not_evict_producers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producer_state, "PRODUCERS_MAX", 10)
    states = ProducerStates()
    real = request("one")._replace(producer_id=7)
    states.update(real, 0, NOW_MS)
    for number in range(50):
        states.update(request(f"{number}"), number + 1, NOW_MS)
    assert states.check(real) is not None
    assert [producer for producer, _ in states] == [7]


def test_requests_are_kept_for_five_minutes() -> None:
    table = RequestTable()
    for minute in range(20):
        table.add(FIRST_ID + minute, minute, minute, minute * 60_000)
        table.expire(minute * 60_000)
        for known in range(max(0, minute - 4), minute + 1):
            assert table.get(FIRST_ID + known) == RequestEntry(known, known, known * 60_000)
        assert len(table) <= 7
    table.expire(19 * 60_000 + 2 * KEPT_MS)
    assert len(table) == 0


@pytest.mark.level("nightly")
def test_the_last_hundred_thousand_requests_are_kept_in_little_memory() -> None:
    table = RequestTable()
    tracemalloc.start()
    try:
        for number in range(2 * REQUESTS_MAX):
            table.add(id_of(f"{number}"), number, number, NOW_MS)
        size = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert REQUESTS_MAX <= len(table) <= REQUESTS_MAX + request_ids.BLOCK_REQUESTS_MAX
    assert size < 80 * REQUESTS_MAX
    for number in range(REQUESTS_MAX, 2 * REQUESTS_MAX, 997):
        assert table.get(id_of(f"{number}")) == RequestEntry(number, number, NOW_MS)
    assert table.get(id_of("0")) is None


def test_times_from_a_wrong_clock_are_corrected() -> None:
    table = RequestTable()
    for number in range(request_ids.BLOCK_REQUESTS_MAX + 1):
        table.add(FIRST_ID + number, number, number, 1000 + number)
    table.correct_times(1000, 2000, 10**9)
    assert table.get(FIRST_ID) == RequestEntry(0, 0, 1000 + 10**9)
    assert table.get(FIRST_ID + 1001) == RequestEntry(1001, 1001, 2001)


@given(st.lists(st.tuples(st.integers(0, 40), st.integers(1, 3)), max_size=80), st.integers(0, 80), st.integers(2, 10))
def test_the_table_can_be_computed_from_the_log(sent: list[tuple[int, int]], cut: int, chapter: int) -> None:
    """Also with a checkpoint in between, and after a truncation."""
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(request_ids, "BLOCK_REQUESTS_MAX", chapter)
        live, rebuilt, end = ProducerStates(), ProducerStates(), 0
        offsets: dict[int, tuple[int, int]] = {}
        for place, (name, count) in enumerate(sent):
            count = offsets.get(name, (0, count))[1]
            found = live.check(request(f"{name}", count))
            assert (found and found.first_offset) == (offsets[name][0] if name in offsets else None)
            if found is None:
                offsets[name] = end, count
                for states in (live, rebuilt):
                    states.update(request(f"{name}", count), end, NOW_MS + place)
                end += count
            if place == cut:
                rebuilt = ProducerStates.decode(rebuilt.encode())
        assert rebuilt.view() == live.view()
        kept = {id_of(f"{name}") for name, (at, count) in offsets.items() if at + count <= cut}
        assert live.before(cut).view().keys() == kept


def test_the_next_leader_recognizes_requests_but_another_topic_does_not() -> None:
    disk = SimDisk(random.Random(1))
    leader, follower, other = (PartitionLog.create(disk, f"t-{number}", LogConfig()) for number in range(3))
    sent = batch(b"x", producer_id=id_of("one"), base_sequence=0)
    leader.append_as_leader(batch(b"before"), 1, NOW_MS)
    leader.append_as_leader(sent, 1, NOW_MS)
    follower.append_as_follower(leader.read(0, 1 << 20, end_offset=2, reads=BLOCKING), AppendTimes(NOW_MS, NOW_MS))
    again = follower.append_as_leader(sent, 2, NOW_MS)
    assert (again.duplicate, again.base_offset) == (True, 1)
    assert not other.append_as_leader(sent, 1, NOW_MS).duplicate


def test_a_request_that_was_truncated_is_appended_when_it_is_repeated() -> None:
    log = PartitionLog.create(SimDisk(random.Random(1)), "t-0", LogConfig())
    sent = [batch(b"x", producer_id=id_of(f"{number}"), base_sequence=0) for number in range(3)]
    for each in sent:
        log.append_as_leader(each, 1, NOW_MS)
    log.truncate_to(1)
    assert log.append_as_leader(sent[0], 2, NOW_MS).duplicate
    assert not log.append_as_leader(sent[1], 2, NOW_MS).duplicate


def test_a_reopened_log_recognizes_its_requests() -> None:
    """The table is read from the checkpoint and the batches after it."""
    disk = SimDisk(random.Random(1))
    log = PartitionLog.create(disk, "t-0", LogConfig())
    sent = [batch(b"x", producer_id=id_of(f"{number}"), base_sequence=0) for number in range(2)]
    log.append_as_leader(sent[0], 1, NOW_MS)
    run(log.maintenance.checkpoint())
    log.append_as_leader(sent[1], 1, NOW_MS)
    view = log.state.producers.view()
    run(log.close())
    opened = PartitionLog.open(disk, "t-0", LogConfig(), clean=True, now_ms=NOW_MS)
    assert opened.state.producers.view() == view
    assert all(opened.append_as_leader(each, 2, NOW_MS).duplicate for each in sent)


def test_a_new_replica_receives_the_whole_table() -> None:
    """The state also contains two idempotent producers, whose rows come first."""
    states = ProducerStates()
    for number in (7, 2**40):
        states.update(request("one")._replace(producer_id=number), 0, NOW_MS)
    for number in range(3 * request_ids.BLOCK_REQUESTS_MAX // 2):
        states.update(request(f"{number}"), number + 1, NOW_MS)
    found = ProducerStates.decode(states.encode())
    assert found.view() == states.view()
    assert len(found.requests) == len(states.requests)
    assert [producer for producer, _ in found] == [7, 2**40]
