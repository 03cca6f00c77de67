"""The retry loop of a node."""

import asyncio
from itertools import pairwise
from typing import cast

import pytest

from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff
from ottla.cluster.peers.network import PeerGoneError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.simulator.loop import SimLoop, simulate


class _FailingOperation:
    """Raises the given errors in turn and then succeeds. It records when each attempt starts, and its timeout."""

    def __init__(self, *errors: Exception) -> None:
        self._errors = list(errors)
        self.starts_s: list[float] = []
        self.timeouts_s: list[float] = []

    async def attempt(self, timeout_s: float) -> str:
        self.starts_s.append(asyncio.get_running_loop().time())
        self.timeouts_s.append(timeout_s)
        if self._errors:
            raise self._errors.pop(0)
        return "done"


def test_the_pauses_grow_up_to_their_limit() -> None:
    operation = _FailingOperation(PeerGoneError("gone"), TimeoutError(), TimeoutError(), PeerGoneError("gone"))
    assert simulate(retry_with_backoff(operation.attempt, 10, max_pause_s=0.05)) == "done"
    pauses_s = [later - earlier for earlier, later in pairwise(operation.starts_s)]
    assert pauses_s == pytest.approx([0.02, 0.03, 0.045, 0.05], abs=0.002)


@pytest.mark.parametrize(("last", "reason"), [(PeerGoneError("gone"), "gone"), (TimeoutError(), "no answer in time")])
def test_no_attempt_outlasts_the_deadline(last: Exception, reason: str) -> None:
    operation = _FailingOperation(PeerGoneError("first"), PeerGoneError("second"), last)
    with pytest.raises(RetryTimeoutError, match=f"^within 0.08 s: {reason}$"):
        simulate(retry_with_backoff(operation.attempt, 0.08, 0.07))
    assert operation.timeouts_s == pytest.approx([0.07, 0.06, 0.03], abs=0.002)


def test_an_error_that_is_not_retriable_ends_the_loop() -> None:
    with pytest.raises(InvalidRequestError):
        simulate(retry_with_backoff(_FailingOperation(InvalidRequestError("invalid")).attempt, 10))


def test_a_list_of_codes_replaces_the_retriable_errors() -> None:
    operation = _FailingOperation(InvalidRequestError("invalid"), TimeoutError(), PeerGoneError("gone"))
    with pytest.raises(PeerGoneError):
        simulate(retry_with_backoff(operation.attempt, 10, retry_on={InvalidRequestError.code}))


def test_a_short_timeout_allows_one_attempt_on_a_busy_host(monkeypatch: pytest.MonkeyPatch) -> None:
    operation = _FailingOperation()

    async def run() -> str:
        loop = cast("SimLoop", asyncio.get_running_loop())
        read_clock = loop.time

        def read_clock_and_stall() -> float:
            now_s = read_clock()
            loop.hold_up(0.01)
            return now_s

        with monkeypatch.context() as patch:
            patch.setattr(loop, "time", read_clock_and_stall)
            return await retry_with_backoff(operation.attempt, 0.001)

    assert simulate(run()) == "done"
    assert operation.timeouts_s == [0.001]
