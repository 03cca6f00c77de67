"""The state of idempotent producers follows Kafka's rules (KIP-98; G4)."""

import random

import msgspec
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
from ottla.storage.producers import producer_state
from ottla.storage.producers.errors import InvalidProducerEpochError, OutOfOrderSequenceError, UnfamiliarProducerError
from ottla.storage.producers.producer_state import (
    SEQUENCE_MAX,
    BatchMetadata,
    ProducerStates,
    advance_sequence,
    open_transactions_in,
)
from tests.storage.batches import NOW_MS, batch


def header(sequence: int, count: int = 1, *, producer: int = 7, epoch: int = 0) -> BatchHeader:
    """Return the header of a producer's batch."""
    return BatchHeader(0, 100, 0, 2, 0, 0, count - 1, 0, 0, producer, epoch, sequence, count)


class Partition:
    """A minimal log: it checks each batch, then appends it and updates the producer state."""

    def __init__(self) -> None:
        self.states = ProducerStates()
        self.end = 0

    def append(self, sent: BatchHeader, now_ms: int = 0) -> BatchMetadata | None:
        """Append a batch. Returns None, or the original batch's mark for a duplicate."""
        mark = self.states.check(sent)
        if mark is None:
            self.states.update(sent, self.end, now_ms)
            self.end += sent.records_count
        return mark


def test_each_of_the_last_five_batches_is_recognized_with_its_offsets() -> None:
    """G4, redpanda #3039 and #5356: a retry of any of them returns the original offset."""
    log = Partition()
    for number in range(7):
        log.append(header(number * 10, 10))
    for number in range(2, 7):
        mark = log.append(header(number * 10, 10))
        assert (mark.first_offset, mark.last_offset) == (number * 10, number * 10 + 9)
    with pytest.raises(OutOfOrderSequenceError):
        log.append(header(10, 10))


def test_gaps_and_overlaps_are_out_of_order() -> None:
    log = Partition()
    log.append(header(0, 10))
    for wrong in (header(11), header(5, 10), header(0, 5)):
        with pytest.raises(OutOfOrderSequenceError, match="expected 10"):
            log.append(wrong)
    assert log.append(header(10)) is None


def test_sequence_numbers_wrap_around_to_zero() -> None:
    """KAFKA-14920."""
    assert advance_sequence(SEQUENCE_MAX, 1) == 0
    log = Partition()
    log.append(header(0))
    log.states.update(header(SEQUENCE_MAX - 1), 1, 0)
    crossing = header(SEQUENCE_MAX, 3)
    assert log.append(crossing) is None
    assert log.append(crossing) is not None
    assert log.append(header(2)) is None


def test_an_old_epoch_is_fenced() -> None:
    log = Partition()
    log.append(header(0, epoch=2))
    with pytest.raises(InvalidProducerEpochError):
        log.append(header(1, epoch=1))


def test_a_new_epoch_starts_with_sequence_zero() -> None:
    log = Partition()
    log.append(header(0))
    with pytest.raises(OutOfOrderSequenceError, match="begins at 0"):
        log.append(header(1, epoch=1))
    assert log.append(header(0, epoch=1)) is None
    assert log.append(header(0, epoch=1)) is not None


def test_a_batch_of_an_unknown_producer_is_accepted_when_it_is_retried() -> None:
    """The topic was recreated, or the producer has expired. No earlier batches can arrive."""
    log = Partition()
    sent = [header(5), header(6), header(7)]
    for each in sent:
        with pytest.raises(UnfamiliarProducerError):
            log.append(each)
    for each in sent:
        assert log.append(each) is None
    assert log.end == 3


def test_earlier_batches_of_an_unknown_producer_are_appended_first() -> None:
    """During a failover, the first batch was rejected because this node was not the leader yet, and the second one
    because the producer is unknown.
    """
    log = Partition()
    with pytest.raises(UnfamiliarProducerError):
        log.append(header(1))
    assert log.append(header(0)) is None
    assert log.append(header(1)) is None
    assert log.end == 2


def test_a_rejected_batch_does_not_change_the_state() -> None:
    """KAFKA-9666: the epoch increased although the append failed."""
    log = Partition()
    log.append(header(0))
    before = log.states.view()
    with pytest.raises(OutOfOrderSequenceError):
        log.append(header(3, epoch=5))
    assert log.states.check(header(0, epoch=5)) is None
    assert log.states.view() == before


def test_a_failed_append_does_not_change_the_state() -> None:
    """KAFKA-9666, with a real log and a full disk."""
    import random

    disk = SimDisk(random.Random(0))
    log = PartitionLog.create(disk, "t-0", LogConfig())
    log.append_as_leader(batch(b"a", producer_id=7, base_sequence=0), 0, NOW_MS)
    disk.capacity = disk.used_bytes()
    sent = batch(b"b", producer_id=7, producer_epoch=1, base_sequence=0)
    with pytest.raises(Exception, match="free some space"):
        log.append_as_leader(sent, 0, NOW_MS)
    disk.capacity = None
    follow_up = batch(b"c", producer_id=7, producer_epoch=0, base_sequence=1)
    assert log.append_as_leader(follow_up, 0, NOW_MS).base_offset == 1


def test_producers_expire_by_append_time_and_not_by_record_timestamps() -> None:
    """KAFKA-9144: a producer of records with old timestamps must not expire."""
    log = Partition()
    log.append(header(0), now_ms=1000)
    assert log.states.expire(now_ms=1999, expiration_ms=1000) == 0
    assert log.states.expire(now_ms=2000, expiration_ms=1000) == 1
    with pytest.raises(UnfamiliarProducerError):
        log.append(header(1))


@pytest.mark.parametrize("sent", [header(-1), header(0, epoch=-1), header(0)._replace(records_count=0)])
def test_a_producer_id_without_sequence_epoch_or_records_is_invalid(sent: BatchHeader) -> None:
    with pytest.raises(InvalidRecordError):
        Partition().append(sent)


def test_batches_without_a_producer_id_are_ignored() -> None:
    log = Partition()
    assert log.append(header(-1, producer=-1)) is None
    assert len(log.states) == 0


def test_the_number_of_producers_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producer_state, "PRODUCERS_MAX", 10)
    log = Partition()
    for producer in range(30):
        log.append(header(0, producer=producer))
    assert len(log.states) <= 10
    assert log.states.get(29) is not None


STEPS = st.lists(st.tuples(st.integers(1, 3), st.integers(0, 2), st.integers(0, 3), st.integers(1, 3)), max_size=60)


@given(STEPS)
def test_the_state_can_be_computed_from_the_log(steps: list[tuple[int, int, int, int]]) -> None:
    """G4: also with a checkpoint in the middle."""
    log, appended = Partition(), list[tuple[BatchHeader, int]]()
    for producer, epoch, guess, count in steps:
        entry = log.states.get(producer)
        fits = entry is not None and entry.epoch == epoch
        sequence = entry.last_sequence + guess if fits and entry is not None else 0
        sent = header(sequence, count, producer=producer, epoch=epoch)
        at = log.end
        try:
            if log.append(sent) is None:
                appended.append((sent, at))
        except OutOfOrderSequenceError, InvalidProducerEpochError:
            pass
    rebuilt = ProducerStates()
    for index, (sent, at) in enumerate(appended):
        if index == len(appended) // 2:
            rebuilt = ProducerStates.decode(rebuilt.encode())
        rebuilt.update(sent, at, 0)
    assert rebuilt.view() == log.states.view()


@given(STEPS)
def test_retried_batches_are_stored_once(steps: list[tuple[int, int, int, int]]) -> None:
    """The client loses some acknowledgements and retries."""
    log = Partition()
    next_sequence: dict[int, int] = {}
    for producer, _, lost, count in steps:
        sequence = next_sequence.get(producer, 0)
        sent = header(sequence, count, producer=producer)
        assert log.append(sent) is None
        first = log.end - count
        for _ in range(lost):
            mark = log.append(sent)
            assert mark.first_offset == first
        next_sequence[producer] = sequence + count


def test_a_follower_has_the_same_producer_state_as_its_leader() -> None:
    """G4: otherwise the next leader would append retried batches again."""
    disk = SimDisk(random.Random(1))
    leader = PartitionLog.create(disk, "t-0", LogConfig())
    follower = PartitionLog.create(disk, "t-1", LogConfig())
    for sequence in range(7):
        leader.append_as_leader(batch(b"x", producer_id=9, producer_epoch=0, base_sequence=sequence), 1, NOW_MS)
    follower.append_as_follower(leader.read(0, 1 << 20, end_offset=7, reads=BLOCKING), AppendTimes(NOW_MS, NOW_MS))
    assert follower.state.producers.view() == leader.state.producers.view()
    again = batch(b"x", producer_id=9, producer_epoch=0, base_sequence=5)
    assert follower.append_as_leader(again, 2, NOW_MS).duplicate


def test_retries_of_truncated_batches_are_appended() -> None:
    """G4: a truncation also reverts the producer state."""
    log = PartitionLog.create(SimDisk(random.Random(1)), "t-0", LogConfig())
    sent = [batch(b"x", producer_id=9, producer_epoch=0, base_sequence=number) for number in range(3)]
    for each in sent:
        log.append_as_leader(each, 1, NOW_MS)
    log.truncate_to(1)
    assert not log.append_as_leader(sent[1], 2, NOW_MS).duplicate
    assert log.append_as_leader(sent[0], 2, NOW_MS).duplicate


def test_an_active_producer_does_not_expire() -> None:
    """KAFKA-9144: the time counts from its last batch."""
    log = Partition()
    log.append(header(0), 0)
    log.append(header(1), 900)
    assert log.states.expire(1000, 1000) == 0
    assert log.states.expire(1900, 1000) == 1


def test_a_snapshot_of_version_1_is_read_and_has_no_transactions() -> None:
    snapshot = msgspec.msgpack.encode((1, [(7, 2, 1000, [(0, 4, 10, 14)])]))
    assert ProducerStates.decode(snapshot).view() == {7: (2, ((0, 4, 10, 14),))}
    assert open_transactions_in(snapshot) == {}
