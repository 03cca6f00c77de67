"""Group commit: one sync for many appends to many logs. There is one instance per disk, run by one supervised task."""

import asyncio
from collections.abc import Callable
from time import perf_counter_ns

from ottla.storage.disk import Disk
from ottla.storage.errors import LogOfflineError
from ottla.storage.log_flush import FlushTicket
from ottla.storage.partition_log import PartitionLog

OnFlushed = Callable[[PartitionLog], None]
OnError = Callable[[PartitionLog, LogOfflineError], None]


class SyncRound:
    """One sync of all requested logs."""

    ended_ns = 0
    """From `perf_counter_ns`; 0 until the sync has ended."""


class GroupCommit:
    """Syncs the requested logs.

    `on_flushed` is called after a log's flushed_offset has increased or its ticket has ended, `on_error` when a log
    was fenced. Both run on the event loop and must not raise.
    """

    def __init__(self, disk: Disk, *, on_flushed: OnFlushed, on_error: OnError) -> None:
        self._disk = disk
        self._on_flushed = on_flushed
        self._on_error = on_error
        self._dirty: dict[PartitionLog, None] = {}  # The logs for `next_round`, in the order of their requests.
        self._work = asyncio.Event()  # Set with each request, and cleared when a round begins.
        self.next_round = SyncRound()
        """The sync that covers the logs that are requested now."""
        self.syncs = 0
        """The number of syncs so far."""
        self.syncing_logs = 0
        """The number of logs in the sync that is in progress."""
        self.last_sync_ms = 0.0

    def request(self, log: PartitionLog) -> None:
        """Request a sync of a log. Does nothing if the log has flush="os" or is offline."""
        if log.needs_flush:
            self._dirty[log] = None
            self._work.set()

    async def run_syncs(self) -> None:
        """Sync until cancelled. Disk errors fence logs and do not end the task."""
        loop = asyncio.get_running_loop()
        while True:
            await self._work.wait()
            self._work.clear()
            running, self.next_round = self.next_round, SyncRound()
            tickets = self._begin_flushes()
            self.syncing_logs = len(tickets)
            began_s = loop.time()
            await self._commit(tickets)
            if tickets:
                self.last_sync_ms = 1000 * (loop.time() - began_s)
            running.ended_ns = perf_counter_ns()
            self.syncing_logs = 0

    def _begin_flushes(self) -> dict[PartitionLog, FlushTicket]:
        logs, self._dirty = self._dirty, {}
        tickets: dict[PartitionLog, FlushTicket] = {}
        for log in logs:
            if log.needs_flush:
                tickets[log] = log.state.begin_flush()
            elif log.state.offline is not None:
                self._on_error(log, log.state.offline)
            else:
                # A checkpoint has synced the log in the meantime, without calling `on_flushed`.
                self._on_flushed(log)
        return tickets

    async def _commit(self, tickets: dict[PartitionLog, FlushTicket]) -> None:
        if not tickets:
            return
        try:
            await self._disk.sync([file for ticket in tickets.values() for file in ticket.files])
        except OSError as error:
            # It is unknown which logs have lost data (Rebello et al., ATC'20).
            for log, ticket in tickets.items():
                self._on_error(log, log.state.fail_flush(ticket, error))
            return
        except BaseException:
            for log, ticket in tickets.items():
                log.state.abandon_flush(ticket)
            raise
        self.syncs += 1
        for log, ticket in tickets.items():
            self._completed(log, ticket)

    def _completed(self, log: PartitionLog, ticket: FlushTicket) -> None:
        try:
            log.state.complete_flush(ticket)
        except LogOfflineError as error:
            self._on_error(log, error)
            return
        if log.state.offline is not None:
            self._on_error(log, log.state.offline)
            return
        if log.needs_flush:
            self.request(log)
        else:
            # It was requested again during this sync, which has covered it.
            self._dirty.pop(log, None)
        self._on_flushed(log)
