"""A cursor's time is never later than the moment at which its first unread record was written."""

from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.messaging.reading.sync_times import SyncTimes


@given(st.lists(st.tuples(st.sampled_from(["write", "fetch", "advance"]), st.integers(0, 1))))
def test_no_unread_record_is_older_than_the_time(steps: list[tuple[str, int]]) -> None:
    times, positions = SyncTimes([0, 1], 0, is_new=False, has_others=False), [0, 0]
    written_ms: list[list[int]] = [[], []]
    for now_ms, (step, partition) in enumerate(steps):
        if step == "write":
            written_ms[partition].append(now_ms)
        elif step == "fetch":
            times.note_end(partition, len(written_ms[partition]), now_ms)
        else:
            positions[partition] = min(positions[partition] + 1, len(written_ms[partition]))
            times.note_position(partition, positions[partition])
        for index, position in enumerate(positions):
            for time_ms in written_ms[index][position:]:
                assert times.oldest_ms() <= now_ms - times.age_ms(index, now_ms) <= time_ms


def test_the_time_advances_for_a_reader_that_is_always_a_little_behind() -> None:
    times = SyncTimes([0], 0, is_new=False, has_others=False)
    for step in range(1000):
        times.note_end(0, step + 10, step)
        times.note_position(0, step)
        assert times.age_ms(0, step) <= 20


def test_a_new_reader_has_no_age_before_its_first_records() -> None:
    times = SyncTimes([0], 100, is_new=True, has_others=False)
    assert (times.age_ms(0, 500), times.oldest_ms()) == (0, 100)
    times.note_position(0, 1)
    assert times.age_ms(0, 500) == 400
