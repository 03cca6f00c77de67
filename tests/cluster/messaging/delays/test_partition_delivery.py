"""The search for delayed records that an earlier coordinator may have sent."""

from collections.abc import Collection
from unittest.mock import AsyncMock, Mock
from uuid import UUID

import pytest

from ottla.cluster.messaging.delays.partition_delivery import PartitionDelivery
from ottla.cluster.messaging.delays.records import DelayKey, DelayTarget
from ottla.cluster.messaging.delays.state_machine import PendingDelivery, Stage, TopicDelays

TARGET = DelayTarget("t", 0)


@pytest.mark.virtual_time
@pytest.mark.parametrize("appended", [0, 9_500, 10_500])
async def test_no_request_is_sent_before_it_was_searched_for(appended: int) -> None:
    """One search has 10,000 requests. More may be in the topic, if their marks could not be written for a while."""

    async def find(_target: DelayTarget, _since_ms: int, requests: Collection[int]) -> set[int]:
        assert len(requests) <= 10_000
        return {request for request in requests if request < appended}

    context = Mock()
    context.clock.wall_ms.return_value = 1_000_000
    context.earlier.find = AsyncMock(side_effect=find)
    delivery, topic = PartitionDelivery(Mock(), TARGET, context), TopicDelays(UUID(int=1))
    delivery.waiting += (
        PendingDelivery(str(DelayKey(TARGET, number)), 0, number, number, topic, Stage.QUEUED, known_until_ms=1)
        for number in range(12_000)
    )
    await delivery._find_earlier()
    next_send = list(delivery.waiting)[:1000]
    assert [each.offset for each in next_send] == list(range(appended, appended + 1000))
    assert all(each.known_until_ms > 1_000_000 for each in next_send)
