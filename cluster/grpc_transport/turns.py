"""Divides the event loop's time among the connections of a listener, so that none of them delays heartbeats or others.

Fifteen bytes can begin a call, or end one. So a connection works in small steps, and all connections together stop when
a *round* has taken a few milliseconds. The rest waits for the next round, in which addresses take turns, and so do the
connections of each address. On a node that keeps up, nobody waits.
"""

import asyncio
from typing import Protocol

from ottla.cluster.security.fair_shares import FairShares
from ottla.common.clock import real_time

ROUND_S = 0.01
TURN_S = 0.0005
"""What a connection gets at a time while others wait."""


class TurnTaker(Protocol):
    """A connection with work."""

    address: str

    @property
    def has_work(self) -> bool:
        """Whether `take_step` can be called."""
        ...

    def take_step(self) -> float:
        """Do a little work. Returns the seconds of further work that this has left to other tasks."""
        ...


class Turns:
    """Runs the steps of connections: at once while the round has time, and otherwise in their turn."""

    def __init__(self, round_s: float = ROUND_S, rest_per_second: float = 0.0) -> None:
        """A round is one iteration of the loop. With a rest, it lasts until its time is spent, and a pause follows."""
        self._round_s = round_s
        self._rest_per_second = rest_per_second
        self._spent_s = 0.0
        self._waiting = FairShares[TurnTaker]()
        self._next_round: asyncio.Handle | None = None

    @property
    def has_time(self) -> bool:
        """Whether a connection may work now."""
        return self._spent_s < self._round_s and not self._waiting.total

    def work_now_or_later(self, taker: TurnTaker) -> None:
        """Let a connection work. No step may be running."""
        if self.has_time:
            self._take_turn(taker, self._round_s - self._spent_s)
        self.work_later(taker)

    def take_time(self, seconds: float) -> bool:
        """Count work that a task wants to do now. Returns False if it must wait for a turn instead."""
        if not self.has_time:
            return False
        self._spent_s += seconds
        self._plan_next_round()
        return True

    def work_later(self, taker: TurnTaker) -> None:
        """Let a connection work in a later round."""
        if taker.has_work:
            self._waiting.add_item(taker.address, taker)
        self._plan_next_round()

    def _plan_next_round(self) -> None:
        if self._next_round is None and (self._waiting.total or self._spent_s):
            self._next_round = asyncio.get_running_loop().call_soon(self._end_iteration)

    def _end_iteration(self) -> None:
        if not self._rest_per_second:
            self._begin_round()
        elif self._spent_s < self._round_s:
            self._serve_waiting()
        else:
            rest_s = self._rest_per_second * self._spent_s
            self._next_round = asyncio.get_running_loop().call_later(rest_s, self._begin_round)

    def _begin_round(self) -> None:
        self._spent_s = 0.0
        self._serve_waiting()

    def _serve_waiting(self) -> None:
        self._next_round = None
        while self._waiting.total and self._spent_s < self._round_s:
            taker = self._waiting.next_in_turn()
            self._waiting.discard_item(taker.address, taker)
            self._take_turn(taker, TURN_S)
            self.work_later(taker)

    def _take_turn(self, taker: TurnTaker, turn_s: float) -> None:
        began_s, left_to_tasks_s, took_s = real_time.perf_counter(), 0.0, 0.0
        while took_s < turn_s and taker.has_work:
            left_to_tasks_s += taker.take_step()
            took_s = real_time.perf_counter() - began_s + left_to_tasks_s
        self._spent_s += took_s
