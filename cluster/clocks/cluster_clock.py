"""A broker's wall clock, compared with the clocks of the other brokers."""

from collections.abc import Mapping
from typing import Protocol

from ottla.cluster.clocks.corrected_time import CorrectedTime
from ottla.cluster.clocks.loop_clock import EventLoopTime, LoopClock
from ottla.common.callbacks import Callbacks
from ottla.common.clock import real_time
from ottla.common.node_log import get_logger
from ottla.kraft.metadata.replies import HeartbeatReply

log = get_logger("clock")

CORRECTION_TTL_MS = 50
"""How long a correction is used before it is computed again: the time is read for each batch."""
SLOW_ANSWER_MS = 10_000
"""Ignore replies that took longer: the time in them is too inaccurate."""


class SystemClock(Protocol):
    """The clock of a machine, whether or not it is correct."""

    def shown_ms(self) -> int:
        """Return the displayed time in ms since the epoch."""
        ...


class LocalSystemClock:
    """Reads the system clock of the machine that this process runs on."""

    def shown_ms(self) -> int:
        """Return the time of the operating system in ms since the epoch."""
        return real_time.time_ns() // 1_000_000


class ClusterClock(LoopClock):
    """Provides the time for record timestamps and retention, even if the machine's clock is wrong."""

    def __init__(self, machine: SystemClock, loop: EventLoopTime | None = None) -> None:
        super().__init__(loop)
        self.shown_ms = machine.shown_ms
        self.off_ms: Mapping[int, int] = {}
        """The offsets of the brokers whose clocks are wrong, as last reported by the controller."""
        self._corrected_time = CorrectedTime()
        self._corrected_at_ms = self._correction_ms = 0
        self._has_warned = False
        self.is_compared = False
        """Whether this clock has been compared with another one, or the cluster has no other."""
        self.on_compared: Callbacks[()] = Callbacks()
        """Runs once, when `is_compared` becomes true."""

    def wall_ms(self) -> int:
        """Return the time for record timestamps and retention, in ms since the epoch."""
        shown_ms = self.shown_ms()
        if 0 <= shown_ms - self._corrected_at_ms < CORRECTION_TTL_MS:
            return shown_ms + self._correction_ms
        return self._correct_time(shown_ms)

    @property
    def uncertain_ms(self) -> int:
        """By how much `wall_ms` may be too late. It is 0 unless clocks differ without a majority."""
        return self._corrected_time.uncertain_ms

    def earliest_ms(self) -> int:
        """Return the earliest time that it may be."""
        return self.wall_ms() - self.uncertain_ms

    def _correct_time(self, shown_ms: int) -> int:
        corrected_ms = self._corrected_time.read(shown_ms, self.now_ms())
        self._corrected_at_ms, self._correction_ms = shown_ms, corrected_ms - shown_ms
        return corrected_ms

    @property
    def agrees(self) -> bool:
        """Whether the machine's clock is correct, as far as this broker can know."""
        self._correct_time(self.shown_ms())
        return self._corrected_time.agrees

    @property
    def may_delete(self) -> bool:
        """Whether records may be deleted because of their age."""
        self._correct_time(self.shown_ms())
        return self._corrected_time.may_delete(self.now_ms())

    def compared(self, reply: HeartbeatReply, sent_ms: int, node_id: int) -> None:
        """Process the reply to a heartbeat that was sent at `sent_ms` (monotonic)."""
        now_ms = self.now_ms()
        if now_ms - sent_ms > SLOW_ANSWER_MS:
            return
        self.off_ms = reply.clocks_off_ms
        off_ms = self.off_ms.get(node_id, 0)
        self._corrected_time.compared(reply.median_ms, self.shown_ms(), now_ms, alone=reply.alone, off_ms=off_ms)
        self._correct_time(self.shown_ms())
        if not self.is_compared and (reply.alone or off_ms or reply.median_ms >= 0):
            self.is_compared = True
            self.on_compared.run()
        if off_ms and not self._has_warned:
            log.warning(
                "this node's clock differs from the others': set it (chronyc makestep); until then this node deletes "
                "nothing because of its age",
                seconds=round(off_ms / 1000),
            )
        elif self._has_warned and not off_ms:
            log.info("this node's clock agrees with the others' again")
        self._has_warned = bool(off_ms)


class EarliestClock(LoopClock):
    """A view of a broker's clock for deadlines that must not pass early: delays, and the expiry of records."""

    def __init__(self, clock: ClusterClock) -> None:
        super().__init__()
        self._clock = clock
        self.shown_ms = clock.shown_ms

    def wall_ms(self) -> int:
        """Return the earliest time that it may be, in ms since the epoch."""
        return self._clock.earliest_ms()

    def uncertain_ms(self) -> int:
        """Return how much later it may be."""
        return self._clock.uncertain_ms

    @property
    def may_delete(self) -> bool:
        """Whether records may be deleted because of their age."""
        return self._clock.may_delete
