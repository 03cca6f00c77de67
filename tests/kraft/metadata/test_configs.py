"""Setting and unsetting configuration values, and their effect on elections."""

import pytest

from ottla.errors import ErrorCode
from ottla.kraft.metadata import replies
from ottla.kraft.metadata.config_definitions import TOPIC_KEYS
from ottla.kraft.metadata.configs import accepted_without_effect, lowered_values, normalised
from ottla.kraft.metadata.effective_config import broker_resource, config_layers, topic_config, topic_resource
from ottla.kraft.metadata.records import CLUSTER, ConfigResource
from ottla.kraft.metadata.requests import AlterConfigs, ConfigChange, CreateTopics, NewTopic
from tests.kraft.metadata.kafka_defaults import TOPIC_DEFAULTS
from tests.kraft.metadata.lab import Lab

TOPIC = topic_resource("t")


def lab_with_topic() -> Lab:
    lab = Lab(3)
    lab.create("t", (1, 2, 3))
    return lab


def test_values_are_normalized_set_and_unset() -> None:
    lab = lab_with_topic()
    assert lab.configure(TOPIC, {"retention.ms": " 7 ", "cleanup.policy": "compact"}).refusal is None
    assert lab.image.config(TOPIC) == {"retention.ms": "7", "cleanup.policy": "compact"}
    lab.configure(TOPIC, unset=("retention.ms", "segment.ms"))
    assert lab.image.config(TOPIC) == {"cleanup.policy": "compact"}
    lab.configure(TOPIC, unset=("cleanup.policy",))
    assert TOPIC not in lab.image.configs


def test_settings_of_kafka_without_meaning_are_accepted_and_reported() -> None:
    lab = lab_with_topic()
    request = AlterConfigs(
        changes=(
            ConfigChange(resource=TOPIC, set={"preallocate": "true", "retention.ms": "7"}),
            ConfigChange(resource=CLUSTER, set={"num.io.threads": "4"}, unset=("background.threads",)),
            ConfigChange(resource=broker_resource(1), set={"delete.topic.enable": "false"}),
        )
    )
    assert accepted_without_effect(request, lab.call(request, replies.ConfigsAltered)) == {
        "preallocate",
        "num.io.threads",
    }
    assert lab.image.config(TOPIC) == {"preallocate": "true", "retention.ms": "7"}
    assert "num.io.threads" not in lab.image.cluster_config


def test_kafkas_defaults_are_accepted_and_only_known_keys_are_stored() -> None:
    lab = lab_with_topic()
    stored = {key: value for key, value in TOPIC_DEFAULTS.items() if key in TOPIC_KEYS}
    assert normalised(TOPIC, TOPIC_DEFAULTS) == stored != TOPIC_DEFAULTS
    assert lab.configure(TOPIC, TOPIC_DEFAULTS).refusal is None
    request = CreateTopics(topics=(NewTopic(name="new", configs=TOPIC_DEFAULTS),))
    ignored = accepted_without_effect(request, lab.call(request, replies.TopicsCreated))
    assert ignored >= TOPIC_DEFAULTS.keys() - stored.keys()
    assert lab.image.config(TOPIC) == lab.image.config(topic_resource("new")) == stored
    assert lab.configure(TOPIC, unset=tuple(TOPIC_DEFAULTS)).refusal is None
    assert TOPIC not in lab.image.configs


@pytest.mark.parametrize(
    ("resource", "key"),
    [(TOPIC, "max.message.bytes"), (CLUSTER, "message.max.bytes"), (broker_resource(1), "message.max.bytes")],
)
@pytest.mark.parametrize(("value", "is_lowered"), [("16777216", False), ("16777217", True), (" +2147483647", True)])
def test_a_size_above_the_maximum_is_reported_and_stored_as_given(
    resource: ConfigResource, key: str, value: str, is_lowered: bool
) -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3))
    changes = (ConfigChange(resource=resource, set={key: value}),)
    for validate_only in (True, False):
        request = AlterConfigs(changes=changes, validate_only=validate_only)
        warnings = lowered_values(request, lab.call(request, replies.ConfigsAltered))
        warning = f"{key}={int(value)} is above the maximum, so 16777216 applies"
        assert warnings == ({resource: warning} if is_lowered and not validate_only else {})
    assert lab.image.config(resource)[key] == str(int(value))
    assert topic_config(config_layers(lab.image, topic="t", node_id=1)).max_message_bytes == 16 << 20


def test_an_unchanged_value_writes_no_record() -> None:
    lab = lab_with_topic()
    lab.configure(TOPIC, {"retention.ms": "7"})
    entries = len(lab.log)
    lab.configure(TOPIC, {"retention.ms": "7"}, unset=("segment.ms",))
    assert len(lab.log) == entries


@pytest.mark.parametrize(
    ("resource", "values", "unset", "code", "words"),
    [
        (TOPIC, {"retension.ms": "1"}, (), ErrorCode.INVALID_CONFIG, "did you mean"),
        (TOPIC, {}, ("retension.ms",), ErrorCode.INVALID_CONFIG, "did you mean"),
        (TOPIC, {"retention.ms": "x"}, (), ErrorCode.INVALID_CONFIG, "whole number"),
        (TOPIC, {"retention.ms": "1"}, ("retention.ms",), ErrorCode.INVALID_CONFIG, "in one"),
        (TOPIC, {"segment.bytes": "2147483648"}, (), ErrorCode.INVALID_CONFIG, "to 2147483647"),
        (TOPIC, {"errors.deadletterqueue.group.enable": "true"}, (), ErrorCode.INVALID_CONFIG, "no dead-letter queue"),
        (TOPIC, {"max.decompressed.message.bytes": "1000"}, (), ErrorCode.INVALID_CONFIG, "='1000' is not supported"),
        (TOPIC, {"remote.copy.lag.ms": "60000"}, (), ErrorCode.INVALID_CONFIG, "backup.interval.ms"),
        (TOPIC, {"remote.copy.lag.bytes": "1000"}, (), ErrorCode.INVALID_CONFIG, "backup.interval.ms"),
        (TOPIC, {"num.io.threads": "4"}, (), ErrorCode.INVALID_CONFIG, "unknown topic"),
        (topic_resource("u"), {}, (), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "'u'"),
        (broker_resource(1), {"num.partitions": "2"}, (), ErrorCode.INVALID_CONFIG, "whole cluster"),
        (ConfigResource(CLUSTER.type, "b1"), {}, (), ErrorCode.INVALID_REQUEST, "node id"),
        (CLUSTER, {"retention.ms": "1"}, (), ErrorCode.INVALID_CONFIG, "log.retention.ms"),
    ],
)
def test_an_invalid_change_is_rejected_completely(
    resource: ConfigResource, values: dict[str, str], unset: tuple[str, ...], code: ErrorCode, words: str
) -> None:
    lab = lab_with_topic()
    entries = len(lab.log)
    refusal = lab.configure(resource, {**values}, unset).refusal
    assert (refusal.code, words in refusal.message) == (code, True), refusal
    assert len(lab.log) == entries


def test_an_invalid_change_does_not_affect_the_others_and_validate_only_changes_nothing() -> None:
    lab = lab_with_topic()
    changes = (
        ConfigChange(resource=TOPIC, set={"retention.ms": "1"}),
        ConfigChange(resource=topic_resource("u"), set={"retention.ms": "1"}),
    )
    for validate_only in (True, False):
        entries = len(lab.log)
        request = AlterConfigs(changes=changes, validate_only=validate_only)
        altered = lab.call(request, replies.ConfigsAltered).changes
        assert [change.refusal is None for change in altered] == [True, False]
        assert len(lab.log) == entries + (not validate_only)


def test_a_smaller_min_isr_clears_the_elr_in_the_same_log_entry() -> None:
    """KIP-966: from now on the high watermark can advance without the replicas that left."""
    for resource in (TOPIC, CLUSTER):
        lab = lab_with_topic()
        lab.configure(resource, {"min.insync.replicas": "2"})
        lab.fence(2, 3)
        assert lab.partition("t").elr == (3,)
        entries = len(lab.log)
        lab.configure(resource, {"min.insync.replicas": "1"})
        assert (lab.partition("t").elr, len(lab.log)) == ((), entries + 1)


def test_the_clusters_min_isr_does_not_affect_a_topic_with_its_own() -> None:
    lab = lab_with_topic()
    lab.configure(TOPIC, {"min.insync.replicas": "2"})
    lab.fence(2, 3)
    lab.configure(CLUSTER, {"min.insync.replicas": "1"})
    assert lab.partition("t").elr == (3,)


def test_a_larger_min_isr_does_not_add_earlier_members_to_the_elr() -> None:
    lab = lab_with_topic()
    lab.fence(2, 3)
    lab.configure(TOPIC, {"min.insync.replicas": "3"})
    assert lab.partition("t").elr == ()


def test_a_smaller_min_isr_clears_the_elr_of_a_partition_without_a_leader_after_the_election() -> None:
    lab = lab_with_topic()
    lab.configure(TOPIC, {"min.insync.replicas": "2"})
    lab.fence(1, 2, 3)
    lab.configure(TOPIC, {"min.insync.replicas": "1"})
    assert lab.partition("t").elr == (2, 3), "the high watermark cannot advance without a leader"
    lab.heartbeat(3)
    assert (lab.partition("t").isr, lab.partition("t").elr) == ((3,), ())


@pytest.mark.parametrize(("name", "is_refused"), [("a.B", False), ("a b", True)])
def test_a_protobuf_message_needs_a_valid_name(name, is_refused) -> None:
    lab, configs = Lab(3), {"console.protobuf.message": name}
    lab.create("t", (1, 2, 3))
    (created,) = lab.call(CreateTopics(topics=(NewTopic(name="new", configs=configs),)), replies.TopicsCreated).topics
    assert (created.refusal is not None) == (lab.configure(TOPIC, configs).refusal is not None) == is_refused
