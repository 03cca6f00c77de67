"""A node counts the writes with acks below all, and DescribeConfigs returns the count to those who name its key."""

from unittest.mock import Mock

import pytest

from ottla.cluster.counters import BELOW_ACKS_ALL_KEY, TrafficCounters
from ottla.cluster.listeners.kafka.apis.configs import TOPIC, KafkaConfigs
from ottla.cluster.services.produce import ACKS_ALL, ACKS_LEADER, ACKS_NONE
from ottla.wire.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tests.cluster.services.test_produce import handler, leading, send
from tests.storage.batches import batch


async def described(traffic: TrafficCounters, topic: str, *keys: str) -> list[str | None]:
    resource = DescribeConfigsResource(resource_type=TOPIC, resource_name=topic, configuration_keys=keys or None)
    configs = KafkaConfigs(Mock(configs=Mock(return_value=[])), 1, {}, traffic)
    (result,) = (await configs.describe(Mock(), DescribeConfigsRequest(resources=(resource,)))).results
    return [entry.value for entry in result.configs]


@pytest.mark.virtual_time
async def test_writes_with_acks_below_all_are_counted_by_topic() -> None:
    produce = handler(leading())
    for acks in (ACKS_ALL, ACKS_LEADER, ACKS_NONE):
        send(produce, batch(b"a"), acks)
        send(produce, batch(b"a"), acks, topic="invented")
    assert await described(produce.traffic, "t", BELOW_ACKS_ALL_KEY) == ["2"]
    assert await described(produce.traffic, "t") == []
    assert await described(produce.traffic, "other", BELOW_ACKS_ALL_KEY) == ["0"]
    assert list(produce.traffic.topics) == ["t"]
