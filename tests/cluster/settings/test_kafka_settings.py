"""Settings as people bring them from Kafka: each one is supported, ignored or refused, and none is dropped silently."""

from pathlib import Path

import pytest

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings.node_config import known_keys, load
from ottla.cluster.settings.security_protocols import security_protocols
from ottla.common.properties import parse_properties
from ottla.kraft.metadata.kafka_settings import OTHER_SPELLINGS, is_ignored, refusal_reason

KAFKA_DEFAULTS = parse_properties(Path(__file__).with_name("kafka_broker_settings.properties").read_text("utf-8"))


def refusal(environment: dict[str, str], *assignments: str, file: Path | None = None) -> str:
    with pytest.raises(ConfigurationError) as raised:
        load(file, environment, assignments)
    return str(raised.value)


def test_each_broker_setting_of_kafka_is_in_one_group() -> None:
    supported = {*known_keys(), *OTHER_SPELLINGS}
    assert len(KAFKA_DEFAULTS) > 300
    for key in KAFKA_DEFAULTS.keys() | supported:
        groups = [key in supported, is_ignored(key, "other"), refusal_reason(key) is not None]
        assert groups.count(True) == 1, key


def test_kafkas_default_of_a_setting_that_ottla_lacks_is_accepted() -> None:
    lacking = sorted(KAFKA_DEFAULTS.keys() - {*known_keys(), *OTHER_SPELLINGS})
    config = load(None, {}, [f"{key}={KAFKA_DEFAULTS[key]}" for key in lacking])
    assert (config.ignored_keys, config.static) == (tuple(lacking), {})


def test_a_size_above_the_maximum_is_reported() -> None:
    warning = "message.max.bytes=104857600 is above the maximum, so 16777216 applies"
    for size, warnings in (("16777216", ()), ("104857600", (warning,))):
        config = load(None, {}, [f"message.max.bytes={size}"])
        assert (config.static, config.warnings) == ({"message.max.bytes": size}, warnings)


@pytest.mark.parametrize(
    "key",
    [key for key in KAFKA_DEFAULTS if key.endswith(("password", "secret", "secret.key", "passphrase", "jaas.config"))],
)
def test_a_secret_is_neither_ignored_nor_shown(key: str) -> None:
    assert not is_ignored(key, "canary")
    if key not in known_keys():
        assert "canary" not in refusal({}, f"{key}=canary")


def test_all_problems_of_all_sources_are_listed(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("num.partition=3\nzookeeper.set.acl=true\n", encoding="utf-8")
    environment = {
        "OTTLA_AUTHORIZER_CLASSNAME": "standard",
        "OTTLA_DELETE_TOPIC_ENABLE": "false",
        "OTTLA_MIN_IN_SYNC_REPLICAS": "2",
        "OTTLA_RETENTION_MS": "1",
    }
    heading, *lines = refusal(environment, "log.level=loud", "log.roll.hours=0", file=file).split("\n  ")
    assert heading == "8 settings are not accepted:"
    expected = [
        f"unknown key num.partition in {file}; did you mean num.partitions?",
        f"zookeeper.set.acl in {file} is not supported: Ottla has no ZooKeeper",
        "unknown key OTTLA_AUTHORIZER_CLASSNAME in the environment; did you mean OTTLA_AUTHORIZER_CLASS_NAME?",
        "OTTLA_DELETE_TOPIC_ENABLE in the environment is not supported: topics can always be deleted",
        "did you mean OTTLA_MIN_INSYNC_REPLICAS?",
        "did you mean OTTLA_LOG_RETENTION_MS?",
        "log.level = 'loud' (from --set)",
        "(from log.roll.hours in --set)",
    ]
    assert [part for line, part in zip(lines, expected, strict=True) if part not in line] == []


def test_a_long_list_of_unknown_keys_is_not_shortened() -> None:
    assert refusal({f"OTTLA_TYPO_{number}": "1" for number in range(100)}).count("unknown key") == 100


def test_a_value_that_only_kafka_accepts_is_refused_with_the_reason() -> None:
    assert "JKS and PKCS12 are not supported" in refusal({}, "ssl.keystore.type=JKS")


def test_kafkas_default_protocol_map_is_accepted() -> None:
    stock = "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL"
    protocols = security_protocols(load(None, {}, [f"listener.security.protocol.map={stock}"]))
    assert protocols == security_protocols(load(None, {}, []))


@pytest.mark.parametrize(
    ("key", "suggestion"),
    [
        ("log.retention.hour", "log.retention.hours"),
        ("log.retention.mins", "log.retention.minutes"),
        ("num.io.thread", "num.io.threads"),
        ("auto.create.topics", "auto.create.topics.enable"),
        ("log.retention", None),
        ("log.retention.days", None),
        ("log.retention.s", None),
        ("log.retention.mb", None),
        ("log.retention.mbytes", None),
        ("log.roll.minutes", None),
        ("offsets.retention.ms", None),
        ("max.insync.replicas", None),
        ("console.disable", None),
    ],
)
def test_a_suggestion_keeps_the_unit_and_the_meaning(key: str, suggestion: str | None) -> None:
    assert refusal({}, f"{key}=1").partition("did you mean ")[2] == (f"{suggestion}?" if suggestion else "")


def test_the_variables_of_kubernetes_services_are_ignored() -> None:
    links = {
        f"{service}_{suffix}": "tcp://10.0.0.1:9092"
        for service in ("OTTLA", "OTTLA_0_EXTERNAL", "KAFKA", "KAFKA_UI")
        for suffix in ("PORT", "PORT_9092_TCP", "PORT_9092_TCP_ADDR", "SERVICE_HOST", "SERVICE_PORT_GRPC")
    }
    assert load(None, links, []) == load(None, {}, [])
    assert "OTTLA_ADVERTISED_PORT" in refusal({"OTTLA_ADVERTISED_PORT": "9092"})


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("KAFKA_NUM_PARTITIONS", "Ottla reads OTTLA_NUM_PARTITIONS"),
        ("KAFKA_CFG_LOG_RETENTION_HOURS", "Ottla reads OTTLA_LOG_RETENTION_HOURS"),
        ("KAFKA_NUM_IO_THREADS", "the setting has no meaning in Ottla"),
        ("KAFKA_ZOOKEEPER_CONNECT", "Ottla has no ZooKeeper"),
        ("KAFKA_HEAP_OPTS", "Ottla has no such setting"),
    ],
)
def test_a_variable_for_kafka_gets_a_warning(name: str, advice: str) -> None:
    config = load(None, {name: "6"}, [])
    (warning,) = config.warnings
    assert warning.startswith(f"{name} in the environment has no effect: {advice}")
    assert config.static == {}


@pytest.mark.parametrize(
    ("assignments", "static"),
    [
        (["log.retention.hours=168"], {"log.retention.ms": "604800000"}),
        (["log.retention.hours=-1"], {"log.retention.ms": "-1"}),
        (["log.retention.minutes=2", "log.retention.hours=1"], {"log.retention.ms": "120000"}),
        (["log.retention.ms=+5", "log.retention.minutes=1"], {"log.retention.ms": "5"}),
        (["log.roll.hours=1"], {"log.roll.ms": "3600000"}),
    ],
)
def test_other_units_are_converted_with_kafkas_precedence(assignments: list[str], static: dict[str, str]) -> None:
    config = load(None, {}, assignments)
    assert (config.static, len(config.warnings)) == (static, len(assignments) - 1)


def test_a_properties_file_is_read(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text(
        "# Basics\nbroker.id=7\ncontroller.quorum.voters=7@a:1,\\\n   8@b:1\nlog.dirs = /data\nnum.io.threads=8\n",
        encoding="utf-8",
    )
    # The image sets this variable.
    config = load(file, {"OTTLA_LOG_DIR": "/var/lib/ottla"}, [])
    assert (config.node_id, config.controller_quorum_voters, config.log_dir) == (7, "7@a:1,8@b:1", "/data")
    assert config.ignored_keys == ("num.io.threads",)
    assert "must end with .properties" in refusal({}, file=file.rename(tmp_path / "server.conf"))


def test_the_lines_of_a_key_without_backslashes_are_not_shown(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text(f"ssl.keystore.key=-----BEGIN\n{'Ab1' * 20}canary\n", encoding="utf-8")
    assert "canary" not in refusal({}, file=file)


@pytest.mark.parametrize(
    ("assignment", "reason"), [("log.dirs=/a,/b", "name one folder"), ("log.retention.hours=1.5", "number of hours")]
)
def test_an_invalid_value_of_another_spelling_is_refused(assignment: str, reason: str) -> None:
    assert reason in refusal({}, assignment)


@pytest.mark.parametrize(
    ("text", "entries"),
    [
        ("a=1\n b : 2 \nc 3\nd\n\n", {"a": "1", "b": "2", "c": "3", "d": ""}),
        ("# a=1 \\\nb=x=y # z\n! c=1", {"b": "x=y # z"}),
        ("a=1\\\n  #2\\\\\nb=3\\", {"a": "1#2\\", "b": "3"}),
        (r"a\=b=\u00e4\ud83d\ude00\n\:.", {"a=b": "ä😀\n:."}),
    ],
)
def test_properties_have_javas_syntax(text: str, entries: dict[str, str]) -> None:
    assert parse_properties(text) == entries
