"""Requests for replication throttle settings (KIP-73)."""

from collections.abc import Callable, Mapping
from typing import Any

from ottla.wire.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tests.compat.admin_scenarios import APPEND, BROKER, DELETE, SET, SUBTRACT, TOPIC, alter
from tests.compat.target import Target, code

REPLICAS = "leader.replication.throttled.replicas"
RATE = "follower.replication.throttled.rate"


def _entry(target: Target, kind: int, name: str, key: str) -> Any:
    """[error, [value, source, type, synonyms]]."""
    resource = DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=(key,))
    request = DescribeConfigsRequest(resources=(resource,), include_synonyms=True)
    found = target.call(request, 4).results[0]
    return [
        code(found.error_code),
        [
            [
                each.value,
                each.config_source,
                each.config_type,
                [[one.name, one.value, one.source] for one in each.synonyms],
            ]
            for each in found.configs
        ],
    ]


def _once(target: Target, kind: int, name: str, key: str, value: str) -> Any:
    """Wait until the broker reports the new value, and return the entry."""
    target.until(lambda: [each[0] for each in _entry(target, kind, name, key)[1]] == [value])
    return _entry(target, kind, name, key)


def throttled_replicas(target: Target) -> Any:
    """Set the list, append to it, subtract from it, try invalid values, and delete it."""
    topic = target.topic()
    return [
        _entry(target, TOPIC, topic, REPLICAS),
        alter(target, TOPIC, topic, (REPLICAS, SET, "0:1,1:2")),
        _once(target, TOPIC, topic, REPLICAS, "0:1,1:2"),
        alter(target, TOPIC, topic, (REPLICAS, APPEND, "1:3")),
        _once(target, TOPIC, topic, REPLICAS, "0:1,1:2,1:3"),
        alter(target, TOPIC, topic, (REPLICAS, SUBTRACT, "0:1")),
        _once(target, TOPIC, topic, REPLICAS, "1:2,1:3"),
        *[
            alter(target, TOPIC, topic, (REPLICAS, SET, text))
            for text in ("x", "0", "0:x", "-1:1", "0:1:2", "0:1;1:2", "*", "*,0:1", "0:1, 1:2", "")
        ],
        alter(target, TOPIC, topic, (REPLICAS, DELETE, None)),
    ]


def throttled_rate(target: Target) -> Any:
    """Set the rate for one broker, and as the default for all brokers."""
    answers: list[Any] = []
    for name in ("1", ""):
        answers += [
            alter(target, BROKER, name, (RATE, SET, "5000000")),
            *[alter(target, BROKER, name, (RATE, SET, text)) for text in ("0", "-1", "x", "1.5")],
            alter(target, BROKER, name, (RATE, DELETE, None)),
        ]
    return answers


SCENARIOS: Mapping[str, Callable[[Target], Any]] = {
    "throttled replicas": throttled_replicas,
    "throttled rate": throttled_rate,
}
