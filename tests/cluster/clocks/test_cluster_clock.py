"""A broker's wall clock between two readings."""

from ottla.cluster.clocks.cluster_clock import CORRECTION_TTL_MS, SLOW_ANSWER_MS, ClusterClock
from ottla.kraft.metadata.replies import HeartbeatReply

NOON_MS = 1_700_000_000_000
DAY_MS = 24 * 3_600_000


class Machine:
    """A machine whose wall clock can be set, unlike its monotonic clock."""

    def __init__(self) -> None:
        self.now_ms = 0
        self.off_ms = 0
        self.clock = ClusterClock(self, self)

    def time(self) -> float:
        return self.now_ms / 1000

    def shown_ms(self) -> int:
        return NOON_MS + self.now_ms + self.off_ms

    def compared(self, *, asked_ms: int = 0) -> None:
        """Deliver a heartbeat reply in which the cluster's median time is correct."""
        reply = HeartbeatReply(fenced=False, caught_up=True, median_ms=NOON_MS + self.now_ms)
        self.clock.compared(reply, asked_ms, node_id=1)


def test_a_clock_jump_is_detected_at_the_next_record() -> None:
    machine = Machine()
    machine.compared()
    for off_ms in (0, 9 * DAY_MS, -9 * DAY_MS, 0):
        machine.off_ms = off_ms
        for _ in range(3):
            machine.now_ms += CORRECTION_TTL_MS // 2
            assert machine.clock.wall_ms() == NOON_MS + machine.now_ms
        assert machine.clock.may_delete is (off_ms == 0)


def test_a_slow_response_is_not_used_to_compare_clocks() -> None:
    machine = Machine()
    machine.now_ms = SLOW_ANSWER_MS + 1
    machine.compared(asked_ms=0)
    assert not machine.clock.may_delete
    machine.compared(asked_ms=1)
    assert machine.clock.may_delete
