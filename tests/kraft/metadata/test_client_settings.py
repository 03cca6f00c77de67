"""Settings of consumer groups (KIP-848) and of client metrics subscriptions (KIP-714)."""

import pytest

from ottla.errors import ErrorCode
from ottla.kraft.metadata.effective_config import config_layers
from ottla.kraft.metadata.group_config import HEARTBEAT, SESSION, group_value
from ottla.kraft.metadata.records import CLUSTER, ConfigResource, ResourceType
from tests.kraft.metadata.lab import Lab

GROUP = ConfigResource(ResourceType.GROUP, "g")
METRICS = ConfigResource(ResourceType.CLIENT_METRICS, "m")


def test_a_group_has_its_own_timeouts_within_the_brokers_limits() -> None:
    lab = Lab(1)
    assert lab.configure(GROUP, {SESSION: " 50000 ", HEARTBEAT: "6000"}).refusal is None
    values = lab.image.config(GROUP)
    assert values == {SESSION: "50000", HEARTBEAT: "6000"}
    assert group_value(values, config_layers(lab.image), SESSION) == 50_000
    assert group_value({}, config_layers(lab.image), SESSION) == 45_000
    # Limits that change later also apply.
    lab.configure(CLUSTER, {"group.consumer.max.session.timeout.ms": "47000"})
    assert group_value(values, config_layers(lab.image), SESSION) == 47_000
    lab.configure(GROUP, unset=(SESSION, HEARTBEAT))
    assert GROUP not in lab.image.configs


@pytest.mark.parametrize(
    ("values", "code", "words"),
    [
        ({SESSION: "44999"}, ErrorCode.INVALID_CONFIG, "min.session.timeout.ms=45000"),
        ({SESSION: "60001"}, ErrorCode.INVALID_CONFIG, "max.session.timeout.ms=60000"),
        ({HEARTBEAT: "15001"}, ErrorCode.INVALID_CONFIG, "max.heartbeat.interval.ms=15000"),
        ({HEARTBEAT: "x"}, ErrorCode.INVALID_CONFIG, "whole number"),
        ({"consumer.sesion.timeout.ms": "1"}, ErrorCode.INVALID_CONFIG, "did you mean"),
    ],
)
def test_invalid_group_settings_are_rejected(values: dict[str, str], code: ErrorCode, words: str) -> None:
    lab = Lab(1)
    refusal = lab.configure(GROUP, values).refusal
    assert refusal.code == code
    assert words in refusal.message
    assert GROUP not in lab.image.configs


def test_the_session_timeout_must_exceed_the_heartbeat_interval() -> None:
    lab = Lab(1, static={"group.consumer.min.session.timeout.ms": "5000"})
    lab.configure(GROUP, {HEARTBEAT: "6000"})
    refusal = lab.configure(GROUP, {SESSION: "6000"}).refusal
    assert "must be more than" in refusal.message
    assert lab.configure(GROUP, {SESSION: "6001"}).refusal is None


@pytest.mark.parametrize(
    ("values", "code"),
    [
        ({"interval.ms": "99"}, ErrorCode.INVALID_REQUEST),
        ({"interval.ms": "3600001"}, ErrorCode.INVALID_REQUEST),
        ({"interval.ms": "x"}, ErrorCode.INVALID_CONFIG),
        ({"nonsense": "1"}, ErrorCode.INVALID_REQUEST),
        ({"match": "client_id"}, ErrorCode.INVALID_CONFIG),
        ({"match": "nonsense=1"}, ErrorCode.INVALID_CONFIG),
        ({"match": "client_id=["}, ErrorCode.INVALID_CONFIG),
    ],
)
def test_invalid_client_metrics_subscriptions_are_rejected(values: dict[str, str], code: ErrorCode) -> None:
    refusal = Lab(1).configure(METRICS, values).refusal
    assert refusal.code == code


def test_a_client_metrics_subscription_is_stored() -> None:
    lab = Lab(1)
    values = {"interval.ms": "100", "metrics": "a.,b.", "match": "client_id=x.*"}
    assert lab.configure(METRICS, values).refusal is None
    assert lab.image.config(METRICS) == values


@pytest.mark.parametrize("kind", [ResourceType.GROUP, ResourceType.CLIENT_METRICS])
def test_settings_without_a_resource_name_are_rejected(kind: ResourceType) -> None:
    refusal = Lab(1).configure(ConfigResource(kind, ""), {}).refusal
    assert refusal.code == ErrorCode.INVALID_REQUEST
