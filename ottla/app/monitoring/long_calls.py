"""Reports handlers that run for a long time."""

import logging
from collections.abc import Iterable

from ottla.app.handlers.message import Message

log = logging.getLogger("ottla")

LONG_S = 300.0


class LongCalls:
    """Finds calls that were there at several checks, so that a call itself costs nothing. Reports each once."""

    def __init__(self) -> None:
        self._calls: dict[int, tuple[Message, float]] = {}
        """The running calls with the time of the first check that found them. Each call has a Message of its own."""

    def check(self, running: Iterable[tuple[str, Message]], now_s: float) -> None:
        """Log the calls that have been running for five minutes.

        Args:
            running: Each with the name of its handler.
        """
        calls = {}
        for handler, message in running:
            _, since_s = calls[id(message)] = self._calls.get(id(message), (message, now_s))
            if now_s - since_s >= LONG_S:
                calls[id(message)] = (message, float("inf"))
                log.warning(
                    "%s has not finished with the record at %d in %s-%d after %d minutes. Later records with its key "
                    "wait. listen(timeout=...) limits a call",
                    handler,
                    message.offset,
                    message.topic,
                    message.partition,
                    LONG_S // 60,
                )
        self._calls = calls
