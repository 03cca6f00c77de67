"""The pauses between attempts, and the loop that repeats an attempt until a deadline."""

import asyncio
import random
from collections.abc import Awaitable, Callable

from ottla.errors import OttlaError


class Backoff:
    """Pauses that grow from `first_s` up to `max_s`. Without `max_s`, all are the same.

    With `rng`, a pause varies by half in both directions, so that those who failed together do not return together.
    """

    def __init__(
        self, first_s: float, max_s: float | None = None, *, growth: float = 2, rng: random.Random | None = None
    ) -> None:
        self._first_s = first_s
        self._max_s = first_s if max_s is None else max_s
        self._growth = growth
        self._rng = rng
        self.pause_s = first_s
        """The current pause, without its random part."""

    def reset(self) -> None:
        """Begin again with the first pause."""
        self.pause_s = self._first_s

    def grow(self) -> None:
        """Make the pause longer."""
        self.pause_s = min(self._growth * self.pause_s, self._max_s)

    def next_s(self) -> float:
        """Return the current pause, and make the next one longer."""
        pause_s = self._varied_s()
        self.grow()
        return pause_s

    def after_round_s(self, *, was_in_vain: bool) -> float:
        """Return the pause of a loop that polls: a longer one after a round in vain, and otherwise the first."""
        if was_in_vain:
            self.grow()
        else:
            self.reset()
        return self._varied_s()

    def _varied_s(self) -> float:
        return self.pause_s if self._rng is None else self.pause_s * (0.5 + self._rng.random())

    async def retry[T](
        self,
        attempt: Callable[[], Awaitable[T]],
        timeout_s: float,
        is_temporary: Callable[[OttlaError], bool] = lambda error: error.retriable,
        before_retry: Callable[[OttlaError], Awaitable[object]] | None = None,
    ) -> T:
        """Repeat an attempt while its error is temporary, and return its result.

        No attempt is interrupted: the first one that fails after `timeout_s` raises its error.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        while True:
            try:
                return await attempt()
            except OttlaError as error:
                if not is_temporary(error) or loop.time() >= deadline_s:
                    raise
                await asyncio.sleep(self.next_s())
                if before_retry is not None:
                    await before_retry(error)
