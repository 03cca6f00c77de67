"""Cron expressions around the changes of daylight saving time."""

from datetime import UTC, datetime, timedelta

import pytest

from ottla.common.cron import Cron, next_run


@pytest.mark.parametrize("expression", ["30 2 * * *", "*/20 * * * *", "15 30 2 * * *"])
@pytest.mark.parametrize("midnight", [datetime(2027, 3, 28, tzinfo=UTC), datetime(2027, 10, 31, tzinfo=UTC)])
def test_the_next_run_is_always_later_and_a_missed_one_never_in_the_future(expression: str, midnight: datetime) -> None:
    cron, yesterday = Cron.of(expression, "Europe/Berlin"), midnight - timedelta(days=2)
    for seconds in range(0, 3 * 3600, 150):
        now = midnight + timedelta(seconds=seconds - 0.5)
        assert cron.next(now).timestamp() > now.timestamp()
        assert next_run(cron, yesterday, now).timestamp() <= now.timestamp()
