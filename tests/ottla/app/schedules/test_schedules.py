"""Scheduled functions, on a cluster in memory."""

from datetime import UTC, datetime, timedelta
from typing import Annotated

import pytest

from ottla import App, AppError, DeadLetter, Depends, Message, Retry
from ottla.app.lifecycle import group_ownership
from ottla.app.schedules.schedule import Interval, Schedule
from ottla.app.schedules.schedule_log import ScheduleLog
from ottla.common.cron import Cron
from ottla.common.durations import DurationError
from ottla.records.record import Record
from ottla.retries.ports import NewRecord
from ottla.testing import TestApp
from ottla.testing.memory_cluster import BEGINS_MS
from ottla.v1.groups_pb2 import DescribedMember

START = datetime.fromtimestamp(BEGINS_MS / 1000, UTC)


def minutes(runs: list[datetime]) -> list[float]:
    """Return when the runs were due, in minutes since the test began."""
    return [(each - START) / timedelta(minutes=1) for each in runs]


def test_a_function_runs_at_each_interval() -> None:
    app, runs = App("billing"), list[datetime]()

    @app.every("5m")
    async def remind(due: datetime) -> None:
        runs.append(due)

    with TestApp(app) as test:
        test.advance("4m")
        assert minutes(runs) == []
        test.advance("11m")
        assert minutes(runs) == [5, 10, 15]


def test_settle_does_not_wait_for_schedules() -> None:
    app, runs = App("billing"), list[datetime]()

    @app.every("1m")
    def remind(due: datetime) -> None:
        runs.append(due)

    @app.listen("orders")
    async def charge(order: str) -> None:
        await app.send("payments", order, delay="90s")

    with TestApp(app) as test:
        test.settle()
        assert runs == []
        test.send("orders", ["apples"])
        test.settle()
        assert minutes(runs) == [1]
        assert len(test.read("payments")) == 1


def test_cron_expressions_have_a_time_zone() -> None:
    app, runs = App("billing"), list[str]()

    @app.cron("0 6 * * MON-FRI", "Europe/Berlin")
    async def report(due: datetime) -> None:
        runs.append(due.isoformat())

    with TestApp(app) as test:
        test.advance("5d")
    # The first of January 2026 is a Thursday, and begins at 01:00 in Berlin.
    assert runs == [f"2026-01-0{day}T06:00:00+01:00" for day in (1, 2, 5)]


@pytest.mark.parametrize(
    ("last", "due"),
    [
        # 02:30 does not exist on 29 March, and occurs twice on 25 October.
        ("2026-03-28T02:30:00+01:00", "2026-03-29T03:00:00+02:00"),
        ("2026-03-29T03:00:00+02:00", "2026-03-30T02:30:00+02:00"),
        ("2026-10-24T02:30:00+02:00", "2026-10-25T02:30:00+02:00"),
        ("2026-10-25T02:30:00+02:00", "2026-10-26T02:30:00+01:00"),
    ],
)
def test_each_time_of_day_occurs_once_when_the_clocks_change(last: str, due: str) -> None:
    schedule = Schedule("report", Cron.of("30 2 * * *", "Europe/Berlin"))
    before = datetime.fromisoformat(last)
    assert schedule.next_run(before, before).isoformat() == due


@pytest.mark.parametrize("times", [Interval.of("10m"), Cron.of("*/10 * * * *", "Asia/Kolkata")])
def test_of_several_missed_runs_the_last_one_happens(times: Interval | Cron) -> None:
    schedule = Schedule("report", times)
    assert schedule.next_run(START, START + timedelta(minutes=35)) == START + timedelta(minutes=30)
    assert schedule.next_run(START, START + timedelta(minutes=30)) == START + timedelta(minutes=30)
    assert schedule.next_run(START, START + timedelta(minutes=9)) == START + timedelta(minutes=10)


def test_a_failed_run_is_retried_and_the_next_one_happens_anyway() -> None:
    app, calls = App("billing"), list[tuple[float, int]]()

    @app.every("1h", retry=Retry(attempts=2))
    async def remind(due: datetime, message: Message) -> None:
        calls.append((minutes([due])[0], message.attempt))
        raise ConnectionError("the mail server is down")

    with TestApp(app) as test:
        test.advance("2h")
        test.advance("1m")
        assert calls == [(60, 1), (60, 2), (120, 1), (120, 2)]
        assert len(test.read("billing.dead-letters")) == 2


def test_runs_do_not_accumulate_while_one_is_retried() -> None:
    app, calls = App("billing"), list[float]()

    @app.every("1m")
    async def remind(due: datetime, message: Message) -> None:
        calls.extend(minutes([due]))
        if message.attempt < 6:
            raise ConnectionError("the mail server is down")

    with TestApp(app) as test:
        test.advance("10m")
        # The retries take 31 seconds.
        assert calls == [number for number in range(1, 10) for _ in range(6)] + [10]
        assert len(test.read("billing.remind.schedule")) == 11


def test_a_worker_that_has_lost_the_schedule_cannot_add_a_run() -> None:
    schedule, log, late = Schedule("remind", Interval.of("1h")), ScheduleLog(), ScheduleLog()
    first = record(0, log.start(schedule, START))
    for each in (log, late):
        each.add(first)
    log.add(record(1, log.run(schedule, START + timedelta(hours=1))))
    log.add(record(2, late.run(schedule, START + timedelta(hours=1))))
    log.add(record(3, log.run(schedule, START + timedelta(hours=2))))
    assert [log.is_run(offset) for offset in range(4)] == [False, True, False, True]


def record(offset: int, new: NewRecord) -> Record:
    return Record(offset, 0, new.key, new.value, tuple(new.headers))


def test_a_redriven_run_happens_again() -> None:
    app, runs = App("billing"), list[datetime]()

    @app.every("1h")
    async def remind(due: datetime) -> None:
        runs.append(due)
        if len(runs) == 1:
            raise DeadLetter("a bug")

    with TestApp(app) as test:
        test.advance("1h")
        assert test.redrive() == 1
        test.settle()
    assert minutes(runs) == [60, 60]


def test_scheduled_functions_may_have_dependencies() -> None:
    app, found = App("billing"), list[str]()

    def database() -> str:
        return "connected"

    @app.every("1h")
    async def remind(connection: Annotated[str, Depends(database)]) -> None:
        found.append(connection)

    with TestApp(app) as test:
        test.advance("1h")
    assert found == ["connected"]


def nothing() -> None:
    """Do nothing."""


async def with_payload(order: str) -> None:
    """Declare a parameter that a scheduled run cannot supply."""


def test_invalid_schedules_are_refused_where_they_are_written() -> None:
    app = App("billing")
    with pytest.raises(AppError, match="the shortest interval is a second"):
        app.every("10ms")
    with pytest.raises(DurationError, match="is not a duration"):
        app.every("often")
    with pytest.raises(AppError, match="Bad hour; the fields are minute, hour"):
        app.cron("0 25 * * *")
    with pytest.raises(AppError, match="there is no time zone 'Europe/Atlantis'"):
        app.cron("0 6 * * *", "Europe/Atlantis")
    with pytest.raises(AppError, match="parameter order must be a datetime"):
        app.every("1h")(with_payload)
    app.every("1h")(nothing)
    app.every("1h", name="other")(nothing)
    with pytest.raises(AppError, match="two scheduled functions have the name nothing"):
        app.cron("0 6 * * *")(nothing)


def test_a_deployment_may_replace_all_schedules() -> None:
    old = DescribedMember(member_id="old", subscribed_topics=["billing.remind.schedule"])
    group_ownership.check("billing", [old], ["billing.report.schedule"])
    other = DescribedMember(member_id="other", subscribed_topics=["billing.remind.schedule", "users"])
    with pytest.raises(AppError, match="already used for users"):
        group_ownership.check("billing", [other], ["billing.report.schedule", "orders"])
