"""Runs a scheduled function."""

import logging
from datetime import UTC, datetime, timedelta

from ottla.app.handlers.cancellation import clear_cancellation
from ottla.app.ports import ClusterPort
from ottla.app.route import Route, read
from ottla.app.schedules.schedule import Schedule
from ottla.app.schedules.schedule_log import ScheduleLog
from ottla.app.task_executor import TaskExecutor
from ottla.retries.core.actions import HandlerCall
from ottla.retries.dispatcher import Dispatcher
from ottla.retries.ports import NewRecord

log = logging.getLogger("ottla")

MAX_CLOCK_SKEW = timedelta(minutes=1)
"""A last run that is further in the future has used a wrong clock."""
RETAINED_RUNS = 100
"""How many old runs the topic keeps for people who want to see them."""
EPOCH = datetime.fromtimestamp(0, UTC)
MILLISECOND = timedelta(milliseconds=1)


class ScheduleExecutor(TaskExecutor):
    """Appends a record to the function's topic when a run is due, and handles it like the records of other topics.

    The next run is appended when the last one has finished, so runs neither overlap nor accumulate.
    """

    def __init__(self, dispatcher: Dispatcher, route: Route, schedule: Schedule, cluster: ClusterPort) -> None:
        self._dispatcher = dispatcher
        self._route = route
        self._schedule = schedule
        self._cluster = cluster
        self._log = ScheduleLog()
        self._first = 0
        self._last = -1
        """The offset of the last record that is known to exist."""
        self._is_announced = False
        super().__init__()

    async def work(self) -> None:
        """Handle the runs, and append the next one when it is due."""
        await self._read()
        while not self.closed:
            self.woken.clear()
            call = self._dispatcher.begin_call()
            if call is not None:
                self.busy = 1
                await self._handle(call)
                self.busy = 0
            elif self._dispatcher.is_finished(self._last):
                await self._await_next()
            else:
                await self.woken.wait()

    async def _read(self) -> None:
        """Read the previous runs."""
        logs, topic = self._cluster.logs, self._route.topic
        self._first = await logs.start(topic, 0)
        self._last = await logs.end(topic, 0) - 1
        at = self._first
        while at <= self._last and (records := await logs.read(topic, 0, at)):
            for record in records:
                self._log.add(record)
            at = records[-1].offset + 1

    async def _handle(self, call: HandlerCall) -> None:
        record = await read(self._dispatcher, call)
        if record is None:
            return
        self._log.add(record)
        # Old runs are read again if the group's offsets have expired or were reset.
        is_old = call.offset < self._log.last_offset and self._dispatcher.buffered_record(call.offset) is not None
        if is_old or not self._log.is_run(call.offset):
            self._dispatcher.on_success(call.offset)
        else:
            await self._route.call(self._dispatcher, call)
            await clear_cancellation()

    async def _await_next(self) -> None:
        """Append the next run if it is due. If not, wait for that or for another event."""
        now = EPOCH + self._cluster.clock.now_ms() * MILLISECOND
        last = self._log.last
        if last is None or last.times != str(self._schedule.times) or last.due > now + MAX_CLOCK_SKEW:
            await self._append(self._log.start(self._schedule, now))
            return
        due = self._schedule.next_run(last.due, now)
        if due <= now:
            await self._append(self._log.run(self._schedule, due))
            return
        if not self._is_announced:
            self._is_announced = True
            log.info("%s runs next at %s", self._schedule.name, due.isoformat(" ", "seconds"))
        await self._cluster.clock.wait_for_run(self.woken, (due - EPOCH) // MILLISECOND)

    async def _append(self, record: NewRecord) -> None:
        logs, topic = self._cluster.logs, self._route.topic
        self._last = await (await logs.send(topic, 0, record))
        if self._last - self._first > 2 * RETAINED_RUNS:
            self._first = self._last - RETAINED_RUNS
            await logs.delete_before(topic, 0, self._first)
