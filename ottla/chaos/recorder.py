"""Collects the history of a running test."""

import asyncio
from pathlib import Path

import aiofiles

from ottla.chaos.history import HistoryEvent, ViolationName, ViolationObserved, WarningRaised, encode_events

WRITE_EVERY_S = 1.0


class HistoryRecorder:
    """Owns the events and the clock of a test. Other threads may call `now` and `record`."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._began_s = self._loop.time()
        self.events: list[HistoryEvent] = []

    def now(self) -> float:
        """Return the seconds since the start of the test."""
        return round(self._loop.time() - self._began_s, 6)

    def record(self, event: HistoryEvent) -> None:
        """Add an event."""
        self.events.append(event)

    def record_violation(self, name: ViolationName, text: str) -> None:
        """Add an anomaly that the test sees now, and that no client operation shows."""
        self.record(ViolationObserved(self.now(), name, text))

    def record_warning(self, text: str) -> None:
        """Add a warning for the report."""
        self.record(WarningRaised(self.now(), text))

    async def write_continuously(self, path: Path) -> None:
        """Write the events to a file until cancelled, so that a test that is killed leaves a history."""
        written = 0
        async with aiofiles.open(path, "wb") as file:
            while True:
                new = self.events[written:]
                written += len(new)
                await file.write(encode_events(new))
                await file.flush()
                await asyncio.sleep(WRITE_EVERY_S)
