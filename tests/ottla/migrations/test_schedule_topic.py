"""A schedule continues in the topic that its group has used last."""

from unittest.mock import AsyncMock

import pytest

from ottla.migrations.group_topics import schedule_topic
from ottla.retries import topic_names

pytestmark = pytest.mark.virtual_time

OLD, TODAYS = "shop.eu.report.schedule", topic_names.schedule("shop.eu", "report")


@pytest.mark.parametrize(("used", "expected"), [([], TODAYS), ([OLD], OLD), ([OLD, TODAYS], TODAYS)])
async def test_the_old_topic_counts_until_todays_has_been_used(used, expected):
    retry_logs = [topic_names.retry_log("shop.eu", topic) for topic in used]
    logs = AsyncMock(**{"end.side_effect": lambda topic, _partition: int(topic in retry_logs)})
    assert await schedule_topic("shop.eu", "report", topic_names, logs) == expected
