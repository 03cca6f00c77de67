"""Measures how long a coroutine occupies the event loop."""

from collections.abc import Coroutine, Generator
from typing import Any

from ottla.common.clock import real_time


class BusyTimer[T]:
    """Runs a coroutine when it is awaited."""

    def __init__(self, work: Coroutine[Any, Any, T]) -> None:
        self._work = work
        self.busy_s = 0.0
        """The time of its steps, without its waits and without other tasks."""

    def __await__(self) -> Generator[Any, Any, T]:
        thrown: BaseException | None = None
        while True:
            began_s = real_time.perf_counter()
            try:
                awaited = self._work.send(None) if thrown is None else self._work.throw(thrown)
            except StopIteration as end:
                result: T = end.value
                return result
            finally:
                self.busy_s += real_time.perf_counter() - began_s
                thrown = None
            try:
                yield awaited
            except BaseException as error:  # noqa: BLE001 - the next step passes it to the coroutine
                thrown = error
