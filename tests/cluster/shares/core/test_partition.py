"""The locks of a share-partition, next to a model that keeps one state for each offset."""

from collections.abc import Callable, Iterable
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.shares.core.acknowledgements import Acknowledgement, AcknowledgeType, checked_acknowledgements
from ottla.cluster.shares.core.errors import InvalidRecordStateError, InvalidShareRequestError
from ottla.cluster.shares.core.log_batches import LogBatches
from ottla.cluster.shares.core.partition import ACQUIRED, UNFINISHED_MAX, Demand, SharePartition
from ottla.kraft.metadata.share_config import ShareSettings
from ottla.records.batch import iter_headers
from ottla.records.record import BatchBuilder
from ottla.wire.messages.share_acknowledge import AcknowledgementBatch

GAP, ACCEPT, RELEASE, REJECT, RENEW = AcknowledgeType
SETTINGS = ShareSettings(lock_duration_ms=10, delivery_count_limit=3, max_record_locks=8)
DELAYING = SETTINGS._replace(lock_duration_ms=700, delays_releases=True)


def batch(offsets: range) -> bytes:
    builder = BatchBuilder()
    for _ in offsets:
        builder.append(0, None, b"")
    return offsets.start.to_bytes(8) + builder.build()[8:]


class Queue:
    """Drives a share-partition, and checks each of its answers against the model."""

    def __init__(self, *batches: range, settings: ShareSettings = SETTINGS) -> None:
        self.log = {offsets: batch(offsets) for offsets in batches}
        self.partition = SharePartition(settings, 0)
        self.now_ms = 0
        self.pending = {offset: 0 for offsets in batches for offset in offsets}
        """The delivery count of each record that is not complete."""
        self.locks: dict[int, tuple[str, int]] = {}
        self.delays: dict[int, int] = {}
        """The earliest time at which each released record may return."""

    def fetch(self, member_id: str, max_records: int = 100, *, whole_batches: bool = False) -> list[int]:
        self.wait(0)
        offset = self.partition.next_offset()
        if offset is None:
            return []
        batches = LogBatches(offset, memoryview(b"".join(data for key, data in self.log.items() if key.stop > offset)))
        acquired = self.partition.acquire(Demand(member_id, max_records, whole_batches), batches, self.now_ms)
        counts = {offset: part.delivery_count for part in acquired for offset in range(*part[:2])}
        sent = b"".join(batches.containing((part.first_offset, part.end_offset - 1) for part in acquired))
        assert [header.base_offset for _, header in iter_headers(sent)] == [
            offsets.start for offsets in self.log if counts.keys() & offsets
        ]
        assert whole_batches or len(counts) <= max_records
        for offset, delivery_count in counts.items():
            assert offset not in self.locks, "two locks"
            assert self.delays.pop(offset, 0) <= self.now_ms, "too early"
            self.pending[offset] += 1
            assert delivery_count == self.pending[offset]
            assert delivery_count < self.partition.settings.delivery_count_limit or len(counts) == 1
            self.locks[offset] = member_id, self.now_ms + self.partition.settings.lock_duration_ms
        return list(counts)

    def acknowledge(self, member_id: str, acknowledge_type: AcknowledgeType, offsets: range) -> bool:
        self.wait(0)
        current = range(max(offsets.start, self.partition.start_offset), offsets.stop)
        is_valid = all(self.locks.get(offset, ("",))[0] == member_id for offset in current)
        acknowledgement = Acknowledgement(offsets.start, offsets.stop, acknowledge_type)
        try:
            self.partition.acknowledge(member_id, [acknowledgement], self.now_ms)
        except InvalidRecordStateError, InvalidShareRequestError:
            assert not is_valid
            return False
        assert is_valid
        if acknowledge_type is RENEW:
            self.locks |= dict.fromkeys(current, (member_id, self.now_ms + self.partition.settings.lock_duration_ms))
        elif acknowledge_type is RELEASE:
            self._release(current)
        else:
            self._complete(current)
        return True

    def _release(self, offsets: Iterable[int]) -> None:
        for offset in list(offsets):
            del self.locks[offset]
            if self.pending[offset] >= self.partition.settings.delivery_count_limit:
                del self.pending[offset]
            elif self.partition.settings.delays_releases:
                self.delays[offset] = self.now_ms + min(500 * 2 ** self.pending[offset], 60_000) - 200

    def _complete(self, offsets: Iterable[int]) -> None:
        for offset in offsets:
            self.locks.pop(offset, None)
            self.pending.pop(offset, None)

    def _undeliver(self, offsets: Iterable[int]) -> None:
        for offset in list(offsets):
            del self.locks[offset]
            self.pending[offset] -= 1

    def wait(self, duration_ms: int) -> None:
        self.now_ms += duration_ms
        self.partition.expire(self.now_ms)
        self._release(offset for offset, (_, deadline_ms) in self.locks.items() if deadline_ms <= self.now_ms)

    def end_session(self, member_id: str) -> None:
        self.partition.release_member(member_id, self.now_ms)
        self._release([offset for offset, (holder, _) in self.locks.items() if holder == member_id])

    def undo_fetches(self, member_id: str) -> None:
        self.partition.undo_acquire([records for records in self.partition.in_flight if records.member_id == member_id])
        self._undeliver([offset for offset, (holder, _) in self.locks.items() if holder == member_id])

    def delete_records(self, end_offset: int) -> None:
        self.partition.log_start_moved(end_offset)
        self._complete(range(end_offset))

    def fail_over(self) -> None:
        old = self.partition
        self.partition = SharePartition(old.settings, old.start_offset, old.state_batches())
        self._undeliver(self.locks)
        self.delays.clear()

    def check(self) -> None:
        partition = self.partition
        locked = [part for part in partition.in_flight if part.state is ACQUIRED]
        assert {offset: part[4:6] for part in locked for offset in range(*part[:2])} == self.locks
        deadlines = [deadline_ms for _, deadline_ms in self.locks.values()]
        deadlines += [part.deadline_ms for part in partition.in_flight if part.deadline_ms and part[0] in self.delays]
        assert partition.first_deadline_ms == min(deadlines, default=None)
        assert partition.start_offset <= min(self.pending, default=partition.start_offset)
        if partition.settings.delays_releases:
            assert sum(self.pending[offset] == 1 for offset in self.locks) <= partition.settings.max_record_locks
        else:
            assert max(self.locks, default=0) < partition.start_offset + partition.settings.max_record_locks

    def check_that_it_drains(self) -> None:
        self.wait(self.partition.settings.lock_duration_ms)
        self.wait(60_000)
        while offsets := self.fetch("last"):
            for offset in offsets:
                assert self.acknowledge("last", ACCEPT, range(offset, offset + 1))
        assert not self.pending
        assert not self.partition.in_flight


Event = Callable[[Queue], object]
MEMBERS = st.sampled_from("ab")
EVENTS: st.SearchStrategy[Event] = st.one_of(
    st.builds(
        lambda member, count, whole: lambda queue: queue.fetch(member, count, whole_batches=whole),
        MEMBERS,
        st.integers(1, 9),
        st.booleans(),
    ),
    st.builds(
        lambda member, kind, first, count: lambda queue: queue.acknowledge(member, kind, range(first, first + count)),
        MEMBERS,
        st.sampled_from(AcknowledgeType),
        st.integers(0, 12),
        st.integers(1, 3),
    ),
    st.builds(lambda duration_ms: lambda queue: queue.wait(duration_ms), st.integers(1, 10) | st.integers(500, 2000)),
    st.builds(lambda member: lambda queue: queue.end_session(member), MEMBERS),
    st.builds(lambda member: lambda queue: queue.undo_fetches(member), MEMBERS),
    st.builds(lambda offset: lambda queue: queue.delete_records(offset), st.integers(0, 6)),
    st.just(Queue.fail_over),
)


@pytest.mark.parametrize("settings", [SETTINGS, DELAYING], ids=["kafka", "ottla"])
@given(st.lists(EVENTS, max_size=60))
def test_any_history_agrees_with_the_model(settings: ShareSettings, events: list[Event]) -> None:
    queue = Queue(range(3), range(3, 4), range(6, 11), range(30, 50), settings=settings)
    for event in events:
        start_offset = queue.partition.start_offset
        event(queue)
        queue.check()
        assert queue.partition.start_offset >= start_offset
    queue.check_that_it_drains()


def test_q1_every_order_of_events_on_three_records_agrees_with_the_model() -> None:
    """A leader whose write fails for good loads the state again, as after a failover."""
    events: list[Event] = [
        lambda queue: queue.fetch("a", 2),
        lambda queue: queue.fetch("b"),
        lambda queue: queue.acknowledge("a", ACCEPT, range(1, 2)),
        lambda queue: queue.acknowledge("a", RELEASE, range(2)),
        lambda queue: queue.wait(10),
        lambda queue: queue.delete_records(1),
        Queue.fail_over,
    ]
    for history in product(events, repeat=4):
        queue = Queue(range(3))
        queue.fetch("a")
        for event in history:
            event(queue)
            queue.check()
        queue.check_that_it_drains()


def test_q3_a_lost_member_releases_its_records_on_both_sides_of_another_one() -> None:
    queue = Queue(range(6))
    assert [queue.fetch(member_id, 2) for member_id in "aba"] == [[0, 1], [2, 3], [4, 5]]
    queue.end_session("a")
    assert queue.fetch("c") == [0, 1, 4, 5]


def test_q7_releases_do_not_widen_the_window() -> None:
    queue = Queue(range(5), range(5, 30), settings=SETTINGS._replace(delivery_count_limit=25))
    for _ in range(20):
        assert queue.fetch("a", whole_batches=True) == list(range(8))
        assert queue.fetch("b") == []
        assert queue.acknowledge("a", RELEASE, range(8))


def test_released_records_leave_the_window_to_others_until_too_many_are_unfinished() -> None:
    batches = (range(first, first + 500) for first in range(0, 8_000, 500))
    queue = Queue(*batches, settings=ShareSettings(delays_releases=True))
    delivered = []
    while offsets := queue.fetch("a", 1_500):
        assert not queue.partition.is_full or len(delivered) + len(offsets) == UNFINISHED_MAX
        delivered += offsets
        assert queue.acknowledge("a", RELEASE, range(offsets[0], offsets[-1] + 1))
    assert delivered == list(range(5_000))
    assert queue.partition.is_full
    queue.wait(1_000)
    assert queue.fetch("a", 10) == list(range(10))
    assert queue.acknowledge("a", ACCEPT, range(10))
    assert not queue.partition.is_full
    queue.check_that_it_drains()


def test_a_locked_record_holds_the_window_also_if_releases_are_delayed() -> None:
    queue = Queue(range(30), settings=DELAYING)
    assert queue.fetch("a") == list(range(8))
    assert queue.acknowledge("a", RELEASE, range(2))
    assert queue.acknowledge("a", ACCEPT, range(3, 8))
    assert queue.fetch("b") == [8, 9]


def test_a_record_that_crashes_its_consumers_goes_alone_long_before_its_last_delivery() -> None:
    queue, deliveries = Queue(range(3), settings=DELAYING._replace(delivery_count_limit=20)), []
    while queue.pending.keys() != {1}:
        deliveries.append(offsets := queue.fetch("a"))
        if 1 in offsets:
            queue.end_session("a")
            queue.wait(60_000 if len(offsets) > 1 else 0)
        else:
            assert queue.acknowledge("a", ACCEPT, range(offsets[0], offsets[0] + 1))
    assert deliveries == [[0, 1, 2]] * 4 + [[0], [1], [2]]


def test_only_the_default_acquire_mode_completes_a_batch() -> None:
    queue = Queue(range(3), range(3, 6), range(6, 8))
    assert queue.fetch("a", 1) == [0]
    assert queue.fetch("b", 3, whole_batches=True) == [1, 2, 3, 4, 5]


def test_a_renewal_is_refused_if_the_group_forbids_it() -> None:
    queue = Queue(range(1), settings=SETTINGS._replace(may_renew=False))
    queue.fetch("a")
    with pytest.raises(InvalidRecordStateError, match=r"share\.renew\.acknowledge\.enable=false"):
        queue.partition.acknowledge("a", [Acknowledgement(0, 1, RENEW)], 0)


def acknowledged(*batches: tuple[int, int, tuple[int, ...]]) -> list[Acknowledgement]:
    return checked_acknowledgements(
        [
            AcknowledgementBatch(first_offset=first, last_offset=last, acknowledge_types=types)
            for first, last, types in batches
        ],
        may_renew=False,
    )


def test_a_batch_has_one_type_for_all_offsets_or_one_for_each() -> None:
    assert acknowledged((0, 2, (1,)), (5, 7, (2, 2, 3))) == [(0, 3, ACCEPT), (5, 7, RELEASE), (7, 8, REJECT)]


@pytest.mark.parametrize(
    "batches",
    [
        [(2, 1, (1,))],
        [(-1, 1, (1,))],
        [(0, 2, (1,)), (2, 3, (1,))],
        [(0, 2, (1, 1))],
        [(0, 0, ())],
        [(0, 0, (RENEW,))],
        [(0, 0, (-1,))],
        [(0, 29_999, (1,) * 30_000)],
    ],
)
def test_wrong_acknowledgements_are_refused(batches: list[tuple[int, int, tuple[int, ...]]]) -> None:
    with pytest.raises(InvalidShareRequestError):
        acknowledged(*batches)


@pytest.mark.parametrize("max_records", [1, 100])
def test_the_state_behind_a_slow_record_does_not_grow_with_the_records_of_an_outbox(max_records: int) -> None:
    """Each second offset has no record, as that of a transaction's marker."""
    queue = Queue(*(range(offset, offset + 1) for offset in range(0, 200, 2)), settings=ShareSettings())
    assert queue.fetch("slow", 1) == [0]
    while offsets := queue.fetch("fast", max_records):
        for offset in offsets:
            assert queue.acknowledge("fast", REJECT if offset % 6 else ACCEPT, range(offset, offset + 1))
            assert len(queue.partition.state_batches()) == 1
    queue.fail_over()
    assert queue.fetch("next") == [0]
