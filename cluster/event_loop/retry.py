"""The retry loop of a node: attempts with growing pauses until a deadline."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager

from ottla.common.backoff import Backoff
from ottla.errors import ErrorCode, OttlaError

FIRST_PAUSE_S, MAX_PAUSE_S = 0.02, 0.5
"""The first retry comes soon: a new leader is often elected within milliseconds."""
GROWTH = 1.5


class RetryTimeoutError(Exception):
    """No attempt has succeeded in time. The text ends the caller's own message: "within 2 s: the last error"."""


async def retry_with_backoff[ResultT](
    attempt: Callable[[float], Awaitable[ResultT]],
    timeout_s: float,
    attempt_s: float = float("inf"),
    *,
    retry_on: Collection[ErrorCode] | None = None,
    max_pause_s: float = MAX_PAUSE_S,
) -> ResultT:
    """Call `attempt` until it succeeds, and return its result.

    `attempt` gets the seconds that it may take, at most `attempt_s`, and must enforce that limit itself. A TimeoutError
    is retried, and so are the errors with a code in `retry_on`, or without it all retriable ones.

    Raises any other error at once, and RetryTimeoutError after `timeout_s`.
    """
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + timeout_s
    # The first attempt does not depend on the clock: a busy host may use up a short timeout before it starts.
    left_s = timeout_s
    backoff = Backoff(min(FIRST_PAUSE_S, max_pause_s), max_pause_s, growth=GROWTH)
    reason = "there was no time"
    while left_s > 0:
        try:
            return await attempt(min(left_s, attempt_s))
        except (TimeoutError, OttlaError) as error:
            if isinstance(error, OttlaError) and not (error.retriable if retry_on is None else error.code in retry_on):
                raise
            reason = str(error) or "no answer in time"
        await asyncio.sleep(backoff.next_s())
        left_s = deadline_s - loop.time()
    raise RetryTimeoutError(f"within {timeout_s:.3g} s: {reason}")


@asynccontextmanager
async def timeout_on_change(target: Callable[[], object], interval_s: float) -> AsyncIterator[None]:
    """Raise TimeoutError in an attempt once `target` returns another value, which is checked every `interval_s`.

    A fixed timeout would discard every answer of a target that is only slow, and send it the same work again.
    """
    async with asyncio.timeout(None) as timeout:
        watch = _TargetWatch(target, interval_s, timeout)
        try:
            yield
        finally:
            watch.timer.cancel()


class _TargetWatch:
    """Ends a timeout when the target has changed. A closure would refer to itself, and keep its task in memory."""

    def __init__(self, target: Callable[[], object], interval_s: float, timeout: asyncio.Timeout) -> None:
        self._target = target
        self._first_target = target()
        self._interval_s = interval_s
        self._timeout = timeout
        self.timer = asyncio.get_running_loop().call_later(interval_s, self._check_target)

    def _check_target(self) -> None:
        loop = asyncio.get_running_loop()
        if self._target() == self._first_target:
            self.timer = loop.call_later(self._interval_s, self._check_target)
        else:
            self._timeout.reschedule(loop.time())
