"""Configuration keys: parsing, error messages, and the source of each value."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.kraft.metadata.client_metrics import describe_client_metrics
from ottla.kraft.metadata.config_definitions import (
    BROKER_KEYS,
    SAFETY_KEYS,
    TOPIC_KEYS,
    TOPIC_SYNONYMS,
    BrokerConfig,
    TopicConfig,
)
from ottla.kraft.metadata.config_engine import Definition, as_text
from ottla.kraft.metadata.effective_config import (
    ConfigLayers,
    ConfigSource,
    broker_config,
    broker_resource,
    broker_value,
    check,
    config_layers,
    describe_broker,
    describe_topic,
    ignored_static,
    topic_config,
    topic_resource,
    topic_value,
)
from ottla.kraft.metadata.errors import InvalidConfigError
from ottla.kraft.metadata.group_config import HEARTBEAT, SESSION, describe_group
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import CLUSTER
from tests.kraft.metadata.kafka_defaults import TOPIC_DEFAULTS

TOPIC = topic_resource("orders")


def test_defaults_are_kafkas() -> None:
    kafkas = TOPIC_KEYS.keys() - {
        "console.protobuf.message",
        "flush.policy",
        "records.check.enable",
        "retention.finished.ms",
    }
    assert {key: as_text(TOPIC_KEYS[key].default) for key in kafkas} == {key: TOPIC_DEFAULTS[key] for key in kafkas}


def test_records_are_fsynced_by_default() -> None:
    assert TopicConfig().flush_policy == "sync"


def test_without_settings_the_defaults_apply() -> None:
    assert topic_config(ConfigLayers()) == TopicConfig()
    assert broker_config(ConfigLayers()) == BrokerConfig()


@pytest.mark.parametrize("definition", [*TOPIC_KEYS.values(), *BROKER_KEYS.values()])
def test_every_key_is_documented_and_accepts_its_own_default(definition: Definition) -> None:
    assert definition.documentation.endswith(".")
    assert definition.parse(definition.default_text) == definition.default
    assert definition.allowed


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        ("min.insync.replicas", "0", "must be a whole number from 1 to 2147483647"),
        ("min.insync.replicas", "two", "must be a whole number from 1 to 2147483647"),
        ("retention.ms", "-2", "must be a whole number of at least -1"),
        ("retention.ms", "1.5", "must be a whole number of at least -1"),
        ("retention.ms", "9223372036854775808", "must be a whole number of at least -1"),
        ("retention.ms", "", "must be a whole number of at least -1"),
        ("min.cleanable.dirty.ratio", "1.1", "must be a number from 0 to 1"),
        ("min.cleanable.dirty.ratio", "nan", "must be a number from 0 to 1"),
        ("unclean.leader.election.enable", "yes", "must be true or false"),
        ("cleanup.policy", "keep", "must be one of delete or compact or compact,delete or"),
        ("flush.policy", "never", "must be one of sync, os"),
        ("max.message.bytes", "61", "must be a whole number from 62 to 16777216"),
    ],
)
def test_the_error_for_an_invalid_value_names_the_allowed_ones(key: str, value: str, message: str) -> None:
    with pytest.raises(InvalidConfigError, match=message) as refused:
        check(TOPIC, key, value)
    assert f"{key}={value!r}" in str(refused.value)


@pytest.mark.parametrize(
    ("key", "nearest"),
    [
        ("retension.ms", "retention.ms"),
        ("retention_ms", "retention.ms"),
        ("min.insync.replica", "min.insync.replicas"),
        ("unclean.leader.election", "unclean.leader.election.enable"),
        ("log.retention.ms", "retention.ms"),
    ],
)
def test_the_error_for_an_unknown_key_suggests_a_similar_one(key: str, nearest: str) -> None:
    with pytest.raises(InvalidConfigError, match=f"did you mean '{nearest}'"):
        check(TOPIC, key, "1")


@pytest.mark.parametrize(
    ("key", "text", "value"),
    [
        ("retention.ms", "+1000", 1000),
        ("retention.ms", "007", 7),
        ("retention.bytes", "-2", -2),
        ("min.cleanable.dirty.ratio", ".5", 0.5),
        ("cleanup.policy", "", ""),
        ("max.message.bytes", "16777216", 16 << 20),
        ("remote.storage.enable", "FALSE", False),
    ],
)
def test_values_that_kafka_accepts_are_accepted(key: str, text: str, value: object) -> None:
    assert check(TOPIC, key, text).parse(text) == value


@pytest.mark.parametrize(
    ("key", "reason"),
    [("log.retention.hours", "log.retention.ms to the same time in milliseconds"), ("delete.topic.enable", "ACL")],
)
def test_a_broker_key_of_kafka_is_refused_with_the_reason(key: str, reason: str) -> None:
    with pytest.raises(InvalidConfigError, match=reason):
        check(CLUSTER, key, "false")


@pytest.mark.parametrize("key", ["qqq", "retention.hours", "retention"])
def test_the_error_for_an_unknown_key_without_a_similar_one_lists_all_keys(key: str) -> None:
    with pytest.raises(InvalidConfigError, match=r"the valid names are cleanup\.policy, .*unclean"):
        check(TOPIC, key, "1")


@given(st.integers(-(2**70), 2**70))
def test_only_numbers_within_the_range_are_accepted(value: int) -> None:
    allowed = -1 <= value < 2**63
    try:
        assert TOPIC_KEYS["retention.ms"].parse(str(value)) == value
    except InvalidConfigError:
        assert not allowed
    else:
        assert allowed


@given(st.text())
def test_any_text_is_a_value_or_raises_invalid_config_error(text: str) -> None:
    for definition in TOPIC_KEYS.values():
        try:
            value = definition.parse(text)
        except InvalidConfigError:
            continue
        assert definition.parse(as_text(value)) == value


def test_the_most_specific_layer_applies_and_is_named() -> None:
    key, synonym = "retention.ms", "log.retention.ms"
    all_floors = {"topic": {key: "1"}, "broker": {synonym: "2"}, "cluster": {synonym: "3"}, "static": {synonym: "4"}}
    expected = [
        (1, ConfigSource.TOPIC),
        (2, ConfigSource.BROKER),
        (3, ConfigSource.CLUSTER),
        (4, ConfigSource.STATIC),
        (TOPIC_KEYS[key].default, ConfigSource.DEFAULT),
    ]
    names = ["topic", "broker", "cluster", "static", ""]
    for floor, (value, source) in zip(names, expected, strict=True):
        found = ConfigLayers(**all_floors)
        assert topic_value(found, key) == value
        assert found.topic_value(key)[1] is source
        assert topic_config(found).retention_ms == value
        all_floors.pop(floor, None)


def test_safety_settings_ignore_single_brokers_and_files() -> None:
    """KIP-966: leaders and the controller must agree on min.insync.replicas."""
    for key in SAFETY_KEYS:
        synonym = TOPIC_SYNONYMS[key]
        other = {"min.insync.replicas": "3", "flush.policy": "os"}.get(key, "true")
        found = ConfigLayers(broker={synonym: other}, static={synonym: other})
        assert found.topic_value(key) == (TOPIC_KEYS[key].default_text, ConfigSource.DEFAULT)
        assert ConfigLayers(cluster={synonym: other}).topic_value(key)[0] == other


def test_ignored_static_lists_settings_without_effect() -> None:
    static = {"min.insync.replicas": "2", "log.retention.ms": "5"}
    assert ignored_static(MetadataImage(), static) == ["min.insync.replicas"]
    agreed = MetadataImage(configs={CLUSTER: {"min.insync.replicas": "2"}})
    assert ignored_static(agreed, static) == []


def test_cluster_wide_keys_cannot_be_set_on_one_broker() -> None:
    with pytest.raises(InvalidConfigError, match="applies to the whole cluster"):
        check(broker_resource(3), "min.insync.replicas", "2")
    check(CLUSTER, "min.insync.replicas", "2")
    check(broker_resource(3), "log.retention.ms", "2")


def test_config_layers_combines_all_layers_of_an_image() -> None:
    image = MetadataImage(
        configs={
            TOPIC: {"retention.ms": "1"},
            broker_resource(2): {"log.segment.bytes": "1000"},
            CLUSTER: {"num.partitions": "6"},
        }
    )
    found = config_layers(image, topic="orders", node_id=2, static={"log.roll.ms": "9"})
    config = topic_config(found)
    assert (config.retention_ms, config.segment_bytes, config.segment_ms) == (1, 1000, 9)
    assert broker_value(found, "num.partitions") == 6
    assert topic_config(config_layers(image, topic="orders", node_id=1)).segment_bytes == 1 << 30


def test_descriptions_show_every_key_with_value_source_and_documentation() -> None:
    found = ConfigLayers(topic={"retention.ms": "1"}, cluster={"log.segment.bytes": "1000"})
    topic = {value.key: value for value in describe_topic(found)}
    assert topic.keys() == TOPIC_KEYS.keys()
    assert (topic["retention.ms"].value, topic["retention.ms"].source) == ("1", 1)
    assert (topic["segment.bytes"].value, topic["segment.bytes"].source) == ("1000", 3)
    assert topic["segment.ms"].documentation
    assert {value.key for value in describe_broker(found)} == BROKER_KEYS.keys()


def test_synonyms_list_all_layers_in_order_of_precedence() -> None:
    found = ConfigLayers(
        topic={"retention.ms": "1"},
        broker={"log.retention.ms": "2"},
        cluster={"log.retention.ms": "3"},
        static={"log.retention.ms": "4"},
    )
    topic = {value.key: value.synonyms for value in describe_topic(found)}
    own, *inherited = topic["retention.ms"]
    assert own == ("retention.ms", "1", ConfigSource.TOPIC)
    assert [(each.value, each.source) for each in inherited] == [
        ("2", ConfigSource.BROKER),
        ("3", ConfigSource.CLUSTER),
        ("4", ConfigSource.STATIC),
        ("604800000", ConfigSource.DEFAULT),
    ]
    broker = {value.key: value.synonyms for value in describe_broker(found)}
    assert broker["log.retention.ms"] == tuple(inherited)


def test_describe_group_shows_the_groups_values_and_the_brokers() -> None:
    found = ConfigLayers(cluster={"group.consumer.heartbeat.interval.ms": "6000"})
    shown = {each.key: each for each in describe_group({SESSION: "50000"}, found)}
    session, heartbeat = shown[SESSION], shown[HEARTBEAT]
    assert (session.value, session.source) == ("50000", ConfigSource.GROUP)
    assert [each.key for each in session.synonyms] == [SESSION, "group.consumer.session.timeout.ms"]
    assert (heartbeat.value, heartbeat.source) == ("6000", ConfigSource.CLUSTER)


def test_describe_client_metrics_shows_set_values_and_defaults() -> None:
    shown = {each.key: each for each in describe_client_metrics({"metrics": ""})}
    assert (shown["metrics"].value, shown["metrics"].source) == ("", ConfigSource.CLIENT_METRICS)
    assert shown["metrics"].synonyms == (("metrics", "", ConfigSource.CLIENT_METRICS),)
    assert (shown["interval.ms"].value, shown["interval.ms"].synonyms) == ("300000", ())


def test_both_cleanup_policies_can_be_combined() -> None:
    both = topic_config(ConfigLayers(topic={"cleanup.policy": "compact,delete"}))
    assert (both.compacts, both.deletes) == (True, True)
    compact = topic_config(ConfigLayers(topic={"cleanup.policy": "compact"}))
    assert (compact.compacts, compact.deletes) == (True, False)


def test_an_unknown_compression_type_is_rejected() -> None:
    with pytest.raises(InvalidConfigError, match="must be"):
        check(TOPIC, "compression.type", "brotli")


def test_cluster_wide_settings_in_a_nodes_file_are_ignored() -> None:
    """The number of replicas of a new topic depended on which node was the controller."""
    static = {"default.replication.factor": "3", "log.retention.ms": "5"}
    image = MetadataImage()
    found = config_layers(image, static=static)
    assert broker_value(found, "default.replication.factor") == 1
    assert broker_value(found, "log.retention.ms") == 5
    assert ignored_static(image, static) == ["default.replication.factor"]
