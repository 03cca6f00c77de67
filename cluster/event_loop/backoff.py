"""The retry loop of a node: attempts with growing pauses until a deadline.

backoff = Backoff(timeout_s=10, attempt_s=2)
async for attempt in backoff:
    with attempt:
        return await ask_the_leader(attempt.timeout_s)
raise LeaderUnreachableError(f"no leader has answered {backoff}")
"""

import asyncio
from collections.abc import Collection
from types import TracebackType
from typing import Self

from ottla.errors import ErrorCode, OttlaError

FIRST_PAUSE_S, MAX_PAUSE_S = 0.02, 0.5
"""The first retry comes soon: a new leader is often elected within milliseconds."""
GROWTH = 1.5


class Attempt:
    """One attempt. As a context manager it suppresses retriable errors."""

    def __init__(self, backoff: "Backoff", timeout_s: float) -> None:
        """timeout_s: how long this attempt may take."""
        self.timeout_s = timeout_s
        self._backoff = backoff

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _: type[BaseException] | None, error: BaseException | None, __: TracebackType | None) -> bool:
        if not isinstance(error, Exception) or not self._backoff.is_retriable(error):
            return False
        self.fail(error)
        return True

    def fail(self, reason: Exception | str) -> None:
        """Pause before the next attempt, and remember why this one has failed."""
        self._backoff.failure = reason


class Backoff:
    """Paces the retries of one operation. `str` returns the timeout and the reason of the last failure."""

    def __init__(
        self,
        timeout_s: float,
        attempt_s: float = float("inf"),
        *,
        retry_on: Collection[ErrorCode] | None = None,
        max_pause_s: float = MAX_PAUSE_S,
    ) -> None:
        """attempt_s: the longest single attempt. retry_on: codes of the errors to retry; None: all that are retriable.
        Timeouts are always retried.
        """
        self._now_s = asyncio.get_running_loop().time
        self._timeout_s = timeout_s
        self._deadline_s = self._now_s() + timeout_s
        self._has_begun = False
        self._attempt_s = attempt_s
        self._retry_on = retry_on
        self._max_pause_s = max_pause_s
        self._pause_s = min(FIRST_PAUSE_S, max_pause_s)
        self.failure: Exception | str | None = None
        """Why the last attempt has failed; None when it has not."""

    def is_retriable(self, error: Exception) -> bool:
        """Whether another attempt makes sense after an error."""
        if isinstance(error, TimeoutError):
            return True
        if not isinstance(error, OttlaError):
            return False
        return error.retriable if self._retry_on is None else error.code in self._retry_on

    def __aiter__(self) -> "Backoff":
        return self

    async def __anext__(self) -> Attempt:
        if self.failure is not None:
            await asyncio.sleep(self._pause_s)
            self._pause_s = min(GROWTH * self._pause_s, self._max_pause_s)
        # A busy host may use up a short timeout before the first attempt, which callers rely on.
        left_s = self._deadline_s - self._now_s() if self._has_begun else self._timeout_s
        self._has_begun = True
        if left_s <= 0:
            raise StopAsyncIteration
        self.failure = None
        return Attempt(self, min(left_s, self._attempt_s))

    def __str__(self) -> str:
        reason = str(self.failure or "") or ("there was no time" if self.failure is None else "no answer in time")
        return f"within {self._timeout_s:.3g} s: {reason}"
