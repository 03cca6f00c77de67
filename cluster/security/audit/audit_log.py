"""Collects audit events without ever blocking a request, and writes them in the background."""

import asyncio
import json
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Protocol

import msgspec

from ottla.cluster.counters import AuditCounters
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError

log = get_logger("audit")

FLUSH_INTERVAL_S = 0.5
"""The time between two writes. Equal events of clients in this time become one line with a count."""
FREQUENT = frozenset({AuditKind.LOGIN, AuditKind.LOGIN_FAILED, AuditKind.SESSION_ENDED, AuditKind.DENIED})
"""The events that clients can cause without any right."""
FREQUENT_MAX = 1000
"""The number of waiting lines for each of these kinds. A flood of one kind cannot displace another."""
RESERVE_MAX, RESERVE_PER_CLIENT = 1000, 10
"""Further lines of these kinds for clients with few waiting lines. A flood of one client cannot hide another."""
CHANGES_MAX = 20_000
MAX_LINES_PER_STEP = 200
BRIEF_FLUSH_TIMEOUT_S = 1.0


class AuditSink(Protocol):
    """The destination of the audit log."""

    async def write_lines(self, lines: Sequence[bytes]) -> None:
        """Make the lines durable. Raises OSError, OttlaError."""
        ...


class _WaitingLine(msgspec.Struct):
    """An event that has occurred `count` times, first at `wall_ms`."""

    event: AuditEvent
    wall_ms: int
    count: int = 1


class AuditLog:
    """The audit log of one node. Without a sink it only counts events."""

    def __init__(self, node_id: int, clock: Clock, sink: AuditSink | None, fallback: AuditSink | None = None) -> None:
        """`fallback` takes the events that `sink` fails to write."""
        self._fallback = fallback
        self._node_id = node_id
        self._clock = clock
        self._sink = sink
        self._writing = asyncio.Lock()
        self._lines: list[_WaitingLine] = []
        self._repeatable: dict[AuditEvent, _WaitingLine] = {}
        self._waiting: Counter[AuditKind] = Counter()
        self._waiting_by_client: Counter[tuple[AuditKind, str, str]] = Counter()
        self._has_lines = asyncio.Event()
        self._reported_drops = 0
        self._has_failed = False
        self.counters = AuditCounters()

    def record_event(self, event: AuditEvent) -> None:
        """Queue an event, or count it as dropped if too many are waiting."""
        kind = event.event
        self.counters.events[kind] += 1
        if self._sink is None:
            return
        event = event.bounded()
        if (same := self._repeatable.get(event)) is not None:
            same.count += 1
        elif self._waiting[kind] >= self._limit_for(event):
            self.counters.dropped += 1
        else:
            line = _WaitingLine(event, self._clock.wall_ms())
            self._lines.append(line)
            self._waiting[kind] += 1
            self._waiting_by_client[_client_of(event)] += 1
            if kind in FREQUENT:
                self._repeatable[event] = line
            self._has_lines.set()

    def _limit_for(self, event: AuditEvent) -> int:
        if event.event not in FREQUENT:
            return CHANGES_MAX
        return FREQUENT_MAX + (RESERVE_MAX if self._waiting_by_client[_client_of(event)] < RESERVE_PER_CLIENT else 0)

    async def run(self) -> None:
        """Write the events until cancelled."""
        while True:
            await self._has_lines.wait()
            await self.flush_events()
            await asyncio.sleep(FLUSH_INTERVAL_S)

    async def flush_briefly(self) -> None:
        """Write the waiting events, but give up after a second. They then keep waiting."""
        with suppress(TimeoutError):
            async with asyncio.timeout(BRIEF_FLUSH_TIMEOUT_S):
                await self.flush_events()

    async def flush_events(self) -> None:
        """Write the waiting events. If the sink and the fallback fail, they keep waiting."""
        if self._sink is not None:
            async with self._writing:
                error = await self._write_all(self._sink)
                if error is not None and self._fallback is not None:
                    await self._write_all(self._fallback)
                if error is not None and not self._has_failed:
                    outcome = "go to the file" if self._fallback else "wait as long as there is room"
                    log.warning(f"the audit log cannot be written; events {outcome}", reason=str(error))
                self._has_failed = error is not None

    async def flush_to_fallback(self) -> None:
        """Write the waiting events when the node stops, and the sink no longer works."""
        if self._fallback is not None:
            async with self._writing:
                if error := await self._write_all(self._fallback):
                    log.warning("the last events of the audit log are lost", reason=str(error))

    async def _write_all(self, sink: AuditSink) -> OSError | OttlaError | None:
        """Return the error that has ended the writing, if any."""
        if self.counters.dropped > self._reported_drops and not self._waiting[AuditKind.DROPPED]:
            lost = AuditEvent(AuditKind.DROPPED, detail="too many events were waiting to be written")
            self._lines.append(_WaitingLine(lost, self._clock.wall_ms(), self.counters.dropped - self._reported_drops))
            self._waiting[AuditKind.DROPPED] += 1
            self._reported_drops = self.counters.dropped
        try:
            for _ in range(0, len(self._lines), MAX_LINES_PER_STEP):
                await self._write_oldest(sink)
        except (OSError, OttlaError) as error:
            return error
        if not self._lines and self.counters.dropped == self._reported_drops:
            self._has_lines.clear()
        return None

    async def _write_oldest(self, sink: AuditSink) -> None:
        oldest = self._lines[:MAX_LINES_PER_STEP]
        for line in oldest:
            if self._repeatable.get(line.event) is line:
                del self._repeatable[line.event]
        await sink.write_lines([self._encoded(line) for line in oldest])
        del self._lines[: len(oldest)]
        self._waiting.subtract(line.event.event for line in oldest)
        self._waiting_by_client -= Counter(_client_of(line.event) for line in oldest)

    def _encoded(self, line: _WaitingLine) -> bytes:
        time = datetime.fromtimestamp(line.wall_ms / 1000, UTC).isoformat(timespec="milliseconds")
        count = {"count": line.count} if line.count > 1 or line.event.event is AuditKind.DROPPED else {}
        fields = {"time": time, "node": self._node_id, **msgspec.to_builtins(line.event), **count}
        # Only ASCII: administrators print the file, and clients choose names that could control a terminal.
        return json.dumps(fields, separators=(",", ":")).encode()


def _client_of(event: AuditEvent) -> tuple[AuditKind, str, str]:
    """Leave out all that a client can choose freely."""
    return event.event, event.principal, event.host
