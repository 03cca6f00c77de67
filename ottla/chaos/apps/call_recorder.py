"""A middleware that records each call of a handler."""

import random
from collections.abc import Sequence
from typing import Any

from ottla.app.handlers.errors import PartialFailure, RetryLater
from ottla.app.handlers.message import Message
from ottla.app.handlers.outcome import drops
from ottla.app.route import Next
from ottla.chaos.history import ERROR_MAX, HandlerOp, OpStatus
from ottla.chaos.recorder import HistoryRecorder
from ottla.records.record import Header

NUMBER_HEADER = "ottla-chaos-number"


def numbers_in(headers: Sequence[Header]) -> list[int]:
    """Return the number of a record that the test has sent, and nothing for other records."""
    return [int(value) for name, value in headers if name == NUMBER_HEADER and value]


class HandlerCallRecorder:
    """Implements Middleware. It also repeats some successful calls, which shows whether a handler is idempotent."""

    def __init__(self, recorder: HistoryRecorder, redeliver: float, rng: random.Random) -> None:
        self._recorder = recorder
        self._redeliver = redeliver
        self._rng = rng
        self.handled: set[int] = set()

    async def __call__(self, delivery: Message | list[Message], call: Next) -> Any:
        """Call the handler with a message or a batch."""
        messages = delivery if isinstance(delivery, list) else [delivery]
        numbers = [number for message in messages for number in numbers_in(message.headers)]
        start = self._recorder.now()
        try:
            result = await call(delivery)
        except BaseException as error:
            status: OpStatus = "ok" if drops(error) else "info" if isinstance(error, PartialFailure) else "fail"
            self._record_calls(start, numbers, status, repr(error)[:ERROR_MAX])
            raise
        self._record_calls(start, numbers, "ok", "")
        if messages[0].attempt == 1 and self._rng.random() < self._redeliver:
            raise RetryLater("10ms")
        return result

    def _record_calls(self, start: float, numbers: list[int], status: OpStatus, error: str) -> None:
        end = self._recorder.now()
        for number in numbers:
            self._recorder.record(HandlerOp(end, start, number, status, error))
        if status != "fail":
            self.handled.update(numbers)
