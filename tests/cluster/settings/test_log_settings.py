"""Every topic setting reaches the topic's logs, and the logs support every value that is accepted."""

from typing import Any

import msgspec
import pytest

from ottla.cluster.settings.log_settings import TopicSettings, log_config
from ottla.kraft.metadata.config_definitions import (
    BROKER_KEYS,
    KAFKA_TOPIC_KEYS,
    THROTTLED_REPLICAS_KEYS,
    TOPIC_KEYS,
    TOPIC_SYNONYMS,
)
from ottla.kraft.metadata.config_engine import as_text
from ottla.kraft.metadata.effective_config import ConfigLayers, topic_resource
from ottla.retries import topic_names
from ottla.storage.log_config import INT64_MAX, LogConfig
from tests.kraft.metadata.lab import Lab

# These settings affect the controller, the leader's state and the console, not the log.
NOT_OF_THE_LOG = {
    "console.protobuf.message",
    "min.insync.replicas",
    "unclean.leader.election.enable",
} | THROTTLED_REPLICAS_KEYS
OTHER: dict[str, str] = {
    "cleanup.policy": "delete,compact",
    "compression.type": "zstd",
    "flush.policy": "os",
    "message.timestamp.type": "LogAppendTime",
    "min.cleanable.dirty.ratio": "0.25",
    "records.check.enable": "true",
}
# These need an object store: tests/simulation/object_storage.
TIERED_KEYS = {"remote.storage.enable", "local.retention.ms", "local.retention.bytes"}
# The last one has no default for the cluster: tests/simulation/messages/test_finished_jobs.py.
TESTED_ELSEWHERE = {"flush.messages", "flush.ms", "retention.finished.ms"}
LOG_KEYS = sorted(TOPIC_KEYS.keys() - TIERED_KEYS - NOT_OF_THE_LOG - KAFKA_TOPIC_KEYS - TESTED_ELSEWHERE)


@pytest.mark.parametrize("key", LOG_KEYS)
@pytest.mark.parametrize("at", ["topic", "cluster"])
def test_every_setting_has_an_effect(key: str, at: str) -> None:
    name = key if at == "topic" else TOPIC_SYNONYMS[key]
    text = OTHER.get(key) or str(int(as_text(TOPIC_KEYS[key].default)) // 2 + 100)
    config_layers: dict[str, Any] = {at: {name: text}, "static": {name: text}}
    changed = _changes(log_config(ConfigLayers(**config_layers)))
    assert len(changed) == 1
    assert as_text(next(iter(changed.values()))) in (text, "compact,delete")


@pytest.mark.parametrize("key", ["flush.messages", "flush.ms"])
def test_a_limit_on_unflushed_records_never_weakens_the_flush_policy(key: str) -> None:
    def flush(policy: str, limit: str) -> str:
        return log_config(ConfigLayers(topic={"flush.policy": policy, key: limit})).flush

    unlimited = TOPIC_KEYS[key].default_text
    assert [flush("sync", unlimited), flush("sync", "1000"), flush("os", "1000")] == ["sync"] * 3
    assert flush("os", unlimited) == "os"


def test_an_empty_cleanup_policy_keeps_all_records() -> None:
    config = log_config(ConfigLayers(topic={"cleanup.policy": ""}))
    assert (config.deletes, config.compacts) == (False, False)


def test_producer_expiry_follows_the_broker_setting() -> None:
    found = log_config(ConfigLayers(cluster={"producer.id.expiration.ms": "77"}))
    assert _changes(found) == {"producer_id_expiration_ms": 77}


def test_the_defaults_of_topics_are_those_of_logs() -> None:
    assert _changes(log_config(ConfigLayers())) == {}


@pytest.mark.parametrize("key", LOG_KEYS)
def test_the_minimum_and_maximum_values_are_accepted(key: str) -> None:
    definition = TOPIC_KEYS[key]
    for limit in (definition.minimum, definition.maximum):
        if limit is not None:
            definition.parse(as_text(limit))
            log_config(ConfigLayers(topic={key: as_text(limit)}))
    assert BROKER_KEYS[TOPIC_SYNONYMS[key]].minimum == definition.minimum


def _changes(found: LogConfig) -> dict[str, Any]:
    plain = msgspec.structs.asdict(LogConfig())
    return {name: value for name, value in msgspec.structs.asdict(found).items() if value != plain[name]}


def test_a_settings_change_reaches_a_cached_topic() -> None:
    lab = Lab(1)
    lab.create("t", (1,))
    lab.create("u", (1,), configs={"min.insync.replicas": "7"})
    settings = TopicSettings(1, {})
    before = settings.of("t", lab.image)
    assert settings.of("t", lab.image) is before
    assert settings.of("u", lab.image).min_insync_replicas == 7
    lab.configure(topic_resource("t"), {"retention.ms": "5", "min.insync.replicas": "2"})
    after = settings.of("t", lab.image)
    assert (after.log.retention_ms, after.min_insync_replicas) == (5, 2)


def test_a_retry_log_accepts_copies_of_records_of_any_age() -> None:
    lab, name = Lab(1), topic_names.retry_log("shop", "orders")
    lab.create(name, (1,), configs={"message.timestamp.before.max.ms": "1000"})
    assert TopicSettings(1, {}).of(name, lab.image).log.message_timestamp_before_max_ms == INT64_MAX
