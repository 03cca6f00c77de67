"""When a leader counts a replica as late."""

import pytest

from ottla.cluster.replication.late_replicas import BUSY_BYTES, BUSY_SAMPLES, RECENT_SAMPLES, LateReplicas
from ottla.cluster.replication.partition_state import LeaderState
from ottla.kraft.metadata.degradation import Lateness

END = 1000


class Leader:
    """Node 1 leads a partition. Its log ends at END, and node 3 has nothing of it."""

    def __init__(self, isr: tuple[int, ...] = (1, 2, 3), flushed_offset: int = END) -> None:
        self.late_replicas = LateReplicas(1)
        self.acked_bytes: dict[int, int] = {}
        self.connecting: set[int] = set()
        self.state = LeaderState.elected(
            node_id=1,
            leader_epoch=1,
            partition_epoch=1,
            replicas=(1, 2, 3),
            isr=isr,
            log_end_offset=END,
            flushed_offset=flushed_offset,
            high_watermark=0,
            min_insync_replicas=2,
            now_ms=0,
        )
        self.ack(2, END)
        self.ack(3, 0)

    def ack(self, replica: int, offset: int) -> None:
        self.state.follower_acked(replica, offset, log_end_offset=END, broker_epoch=1, now_ms=0)

    def sample(
        self, count: int, *, has_waiters: bool = True, running: tuple[int, ...] = (1, 2, 3)
    ) -> dict[int, Lateness]:
        for _ in range(count):
            self.late_replicas.note_partition("t-0", self.state, END, self.connecting, has_waiters=has_waiters)
            self.late_replicas.end_sample(running, self.acked_bytes)
        return dict(self.late_replicas.lateness)


def test_a_follower_is_late_after_a_second_and_is_forgotten_after_ten() -> None:
    leader = Leader()
    assert leader.sample(2) == {}
    assert leader.sample(3) == {3: Lateness(1500, True, True)}
    leader.ack(3, END)
    assert leader.sample(1) == {3: Lateness(1500, False, False)}
    assert leader.sample(RECENT_SAMPLES) == {}


@pytest.mark.parametrize(("window", "is_late"), [(10, False), (100, True)])
def test_a_follower_that_is_far_behind_only_has_to_store_what_it_was_sent(window: int, is_late: bool) -> None:
    leader = Leader()
    for offset in range(0, 100, 10):
        leader.ack(3, offset)
        leader.state.followers[3].sent_offset = offset + window
        leader.sample(1)
    assert (3 in leader.late_replicas.lateness) is is_late


@pytest.mark.parametrize(
    ("isr", "has_waiters", "is_late"), [((1, 2, 3), False, False), ((1, 2), True, False), ((1,), False, True)]
)
def test_a_follower_that_was_sent_nothing_is_late_only_if_writes_need_it(
    isr: tuple[int, ...], has_waiters: bool, is_late: bool
) -> None:
    leader = Leader(isr)
    leader.connecting.add(3)
    assert (3 in leader.sample(5, has_waiters=has_waiters)) is is_late


def test_a_follower_that_is_sent_nothing_on_purpose_is_not_late_although_writes_need_it() -> None:
    assert Leader((1,)).sample(5) == {}


def test_a_follower_outside_a_sufficient_isr_holds_up_no_commit() -> None:
    leader = Leader((1, 2))
    leader.state.followers[3].sent_offset = END
    assert leader.sample(3) == {3: Lateness(500, True, False)}


def test_a_leader_holds_up_commits_only_if_it_is_the_last() -> None:
    leader = Leader(flushed_offset=10)
    assert leader.sample(3)[1] == Lateness(500, True, False)
    leader.ack(3, END)
    assert leader.sample(1)[1] == Lateness(1000, True, True)


def test_a_full_or_fenced_follower_is_not_late() -> None:
    leader = Leader()
    leader.sample(10)
    assert leader.sample(1, running=(1, 2)) == {}
    assert leader.sample(2) == {}
    leader.state.follower_has_room(3, room=False)
    assert leader.sample(10) == {}


def test_a_busy_follower_is_late_only_from_when_its_progress_ends() -> None:
    leader = Leader()
    leader.acked_bytes = {3: BUSY_BYTES // BUSY_SAMPLES}
    assert leader.sample(RECENT_SAMPLES) == {}
    leader.acked_bytes = {3: 5000}
    assert leader.sample(1) == {3: Lateness(500, True, True)}


def test_a_late_leader_is_reported_only_if_its_busy_followers_keep_up() -> None:
    leader = Leader(flushed_offset=0)
    leader.acked_bytes = {2: BUSY_BYTES, 3: BUSY_BYTES}
    leader.ack(3, 1)
    assert leader.sample(RECENT_SAMPLES) == {}
    leader.ack(3, END)
    assert leader.sample(1) == {1: Lateness(500, True, True)}
