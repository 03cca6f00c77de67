"""With a compose file that was written for Kafka, a new node does what the file means, or says what to change."""

import re
from pathlib import Path

import pytest

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.settings.data_directory import KAFKA_VOLUMES
from ottla.cluster.settings.endpoints import advertised, listeners
from ottla.cluster.settings.node_config import NodeConfig
from ottla.kraft.metadata.requests import NewTopic
from tests.cluster.settings.container import DOCKERFILE, Container
from tests.cluster.settings.kafka_examples import SERVER_PROPERTIES, single_node, zookeeper_broker

KRAFT = {name: value for name, value in single_node().items() if name != "KAFKA_LOG_DIRS"}
ZOOKEEPER = zookeeper_broker()
CONFLUENT, BITNAMI, OTTLA = "/var/lib/kafka/data", "/bitnami/kafka/data", "/var/lib/ottla"


@pytest.fixture(autouse=True)
def _own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def addresses(config: NodeConfig, protocol: str) -> list[str]:
    """Return "bound advertised" for each listener of a protocol."""
    public = advertised(config, {}, "container")
    return [f"{at.address} {public[name].address}" for name, at in listeners(config).items() if protocol in name]


def risks(config: NodeConfig) -> str:
    assert config.translation is not None
    return "\n".join(config.translation.risks)


def suggested_lines(text: str) -> dict[str, str]:
    return dict(re.findall(r"(KAFKA_\w+): ([^\s`]+)", text))


@pytest.mark.parametrize("variables", [KRAFT, ZOOKEEPER, {}], ids=["kraft", "zookeeper", "no variables"])
@pytest.mark.parametrize(
    ("mount_point", "log_dir"),
    [
        (CONFLUENT, CONFLUENT),
        ("/var/lib/kafka", CONFLUENT),
        ("/bitnami", BITNAMI),
        ("/bitnami/kafka", BITNAMI),
        ("/kafka", "/kafka/data"),
        ("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"),
        ("/tmp", OTTLA),
    ],
)
def test_the_data_is_in_the_volume_of_kafkas_image(variables: dict[str, str], mount_point: str, log_dir: str) -> None:
    container = Container(mount_point)
    config = container.load(variables)
    assert (config.log_dir, config.warnings) == (log_dir, ())
    container.create_data(log_dir, is_translated=bool(variables))
    assert container.load(variables) == config


def test_the_image_gives_its_user_each_mount_point() -> None:
    assert KAFKA_VOLUMES.keys() <= set(re.split(r"[\s;]+", DOCKERFILE.partition("install -d")[2]))


@pytest.mark.parametrize(
    ("mount_point", "folder"), [(CONFLUENT, CONFLUENT), ("/bitnami", BITNAMI), ("/kafka", "/kafka/kafka-logs-4f2a")]
)
def test_a_volume_with_kafkas_files_is_refused(mount_point: str, folder: str) -> None:
    container = Container(mount_point)
    container.write(f"{folder}/meta.properties")
    assert f"{folder} has data of Apache Kafka" in container.refusal(KRAFT)


def test_a_folder_beside_the_volume_is_refused() -> None:
    container = Container(CONFLUENT)
    assert container.load(single_node() | suggested_lines(container.refusal(single_node()))).log_dir == CONFLUENT


def test_a_properties_file_with_a_folder_beside_the_volume_is_refused_until_the_node_has_data() -> None:
    container = Container("/var/lib/ottla")
    file = container.write("/config/server.properties", "log.dirs=/tmp/kraft-logs")
    assert "Change that line to `log.dirs=/var/lib/ottla`" in container.refusal({}, file)
    container.create_data("/tmp/kraft-logs")
    assert container.load({}, file).log_dir == "/tmp/kraft-logs"


def test_a_folder_beside_a_named_volume_at_ottlas_folder_is_refused() -> None:
    container = Container(OTTLA)
    assert container.load(single_node() | suggested_lines(container.refusal(single_node()))).log_dir == OTTLA
    container.create_data(single_node()["KAFKA_LOG_DIRS"])
    assert container.load(single_node()).log_dir == single_node()["KAFKA_LOG_DIRS"]


@pytest.mark.parametrize("source", [f"/docker/volumes/{'5e' * 32}/_data", "/shop_data/_data", "/home/ann/data"])
def test_a_mount_that_may_be_the_images_own_volume_does_not_stop_apaches_examples(source: str) -> None:
    container = Container()
    container.write("/proc/self/mountinfo", f"3 1 8:1 {source} {OTTLA} rw - ext4 /dev/sda rw")
    assert container.load(single_node()).log_dir == single_node()["KAFKA_LOG_DIRS"]


@pytest.mark.parametrize(
    ("mount_point", "file", "is_found"),
    [
        ("/kafka/config/kraft/server.properties", "/kafka/config/kraft/server.properties", True),
        ("/config", "/config/server.properties", True),
        ("/config", "/config/kraft/server.properties", True),
        ("/project", "/project/kafka/server.properties", False),
    ],
)
def test_a_server_properties_is_found_in_any_mount(mount_point: str, file: str, is_found: bool) -> None:
    container = Container(mount_point)
    container.write(file, SERVER_PROPERTIES)
    assert not container.load({"OTTLA_LISTENERS": "GRPC://:9090,PEER://:9190"}).warnings
    if is_found:
        assert container.refusal({}).count(f"server --config {file}") == 1
        container.create_data(OTTLA, is_translated=False)
    assert bool(container.load({}).warnings) == is_found


@pytest.mark.parametrize(
    "addresses",
    [
        {},
        {
            "KAFKA_LISTENERS": "PLAINTEXT://kafka:9092,CONTROLLER://kafka:9093",
            "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092",
        },
    ],
)
def test_one_error_has_all_the_lines_that_debeziums_variables_lack(addresses: dict[str, str]) -> None:
    variables = {"NODE_ID": "7", "NODE_ROLE": "combined", "KAFKA_CONTROLLER_QUORUM_VOTERS": "7@kafka:9093"} | addresses
    config = Container().load(variables | suggested_lines(Container().refusal(variables)))
    assert (config.node_id, config.controller_quorum_voters) == (7, "7@kafka:9093")


def test_one_error_has_the_lines_of_an_authorizer_that_allows_everything() -> None:
    authorizer = {
        "KAFKA_AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer",
        "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND": "true",
    }
    refusal = Container().refusal(ZOOKEEPER | authorizer)
    assert suggested_lines(refusal) == authorizer
    assert "secure" not in refusal


def test_ottlas_own_folder_wins_over_a_volume() -> None:
    assert Container(CONFLUENT).load(KRAFT | {"OTTLA_LOG_DIR": "/data"}).log_dir == "/data"


@pytest.mark.parametrize(("variables", "is_translated"), [(KRAFT, True), (ZOOKEEPER | {"KAFKA_BROKER_ID": "2"}, False)])
def test_a_node_that_has_ignored_its_volume_keeps_its_data(variables: dict[str, str], is_translated: bool) -> None:
    container = Container(CONFLUENT)
    container.write(f"{CONFLUENT}/meta.properties")
    container.create_data(OTTLA, is_translated=is_translated)
    config = container.load(variables)
    assert (config.log_dir, config.node_id, bool(config.translation)) == (OTTLA, 1, is_translated)
    assert f"{CONFLUENT} is not used" in config.warnings[0]


@pytest.mark.parametrize(
    ("variables", "is_translated", "log_dir"),
    [
        ({}, True, OTTLA),
        ({"KAFKA_LOG_DIRS": CONFLUENT + "/"}, True, CONFLUENT),
        ({"KAFKA_LOG_DIRS": CONFLUENT}, False, OTTLA),
    ],
)
def test_of_two_folders_with_data_the_default_wins_unless_log_dirs_applies(
    variables: dict[str, str], is_translated: bool, log_dir: str
) -> None:
    container = Container(CONFLUENT)
    container.create_data(CONFLUENT)
    container.create_data(OTTLA, is_translated=is_translated)
    config = container.load(KRAFT | variables)
    assert config.log_dir == log_dir
    assert "also has the data of an Ottla node" in config.warnings[0]


def test_two_volumes_with_data_are_refused() -> None:
    container = Container(CONFLUENT, "/bitnami")
    container.create_data(BITNAMI)
    assert container.load(KRAFT).log_dir == BITNAMI
    container.create_data(CONFLUENT)
    assert "set OTTLA_LOG_DIR" in container.refusal(KRAFT)


@pytest.mark.parametrize(
    ("variables", "kafka", "grpc_host"),
    [
        (ZOOKEEPER, ["0.0.0.0:29092 kafka:29092", "0.0.0.0:9092 localhost:9092"], "kafka"),
        ({}, ["0.0.0.0:9092 container:9092"], "container"),
        ({"KAFKA_ADVERTISED_HOST_NAME": "localhost"}, ["0.0.0.0:9092 localhost:9092"], "127.0.0.1"),
        (
            {"KAFKA_ADVERTISED_HOST_NAME": "10.0.0.4", "KAFKA_ADVERTISED_PORT": "19094", "KAFKA_PORT": "9094"},
            ["0.0.0.0:9094 10.0.0.4:19094"],
            "container",
        ),
        (
            {"KAFKA_CFG_LISTENERS": "A://:1,B://:2", "KAFKA_CFG_ADVERTISED_LISTENERS": "A://:1,B://localhost:3"},
            ["0.0.0.0:1 container:1", "0.0.0.0:2 localhost:3"],
            "container",
        ),
    ],
)
def test_a_broker_with_zookeeper_runs_alone(variables: dict[str, str], kafka: list[str], grpc_host: str) -> None:
    common = {
        "KAFKA_ZOOKEEPER_CONNECT": "zk:2181",
        "KAFKA_ZOOKEEPER_SESSION_TIMEOUT_MS": "1",
        "KAFKA_NUM_PARTITIONS": "3",
    }
    config = Container().load(common | variables)
    assert addresses(config, "KAFKA") == kafka
    assert addresses(config, "GRPC") == [f"0.0.0.0:9090 {grpc_host}:9090"]
    assert (config.static["num.partitions"], config.warnings) == ("3", ())
    assert "does not use ZooKeeper, so this node runs alone" in risks(config)


@pytest.mark.parametrize(("broker_id", "node_id"), [("-1", 1), ("0", 0), ("1", 1)])
def test_a_single_broker_keeps_its_id(broker_id: str, node_id: int) -> None:
    config = Container().load(ZOOKEEPER | {"KAFKA_BROKER_ID": broker_id})
    assert (config.node_id, config.controller_quorum_voters) == (node_id, f"{node_id}@127.0.0.1:9190")


def test_a_setting_without_any_listener_applies_to_the_default_node() -> None:
    config = Container().load({"KAFKA_NUM_PARTITIONS": "3"})
    assert (config.static, addresses(config, "KAFKA")) == ({"num.partitions": "3"}, ["0.0.0.0:9092 127.0.0.1:9092"])


def test_a_setting_without_any_listener_does_not_change_ottlas_own_addresses() -> None:
    config = Container().load({"KAFKA_NUM_PARTITIONS": "3", "OTTLA_ADVERTISED_LISTENERS": "KAFKA://localhost:19092"})
    assert addresses(config, "KAFKA") == ["0.0.0.0:9092 localhost:19092"]
    assert "Ottla reads OTTLA_NUM_PARTITIONS" in config.warnings[0]


@pytest.mark.parametrize(
    "sign",
    [
        {"KAFKA_BROKER_ID": "2"},
        {"KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "3"},
        {"KAFKA_CFG_DEFAULT_REPLICATION_FACTOR": "2"},
        {"KAFKA_CREATE_TOPICS": "orders:6:3"},
    ],
)
def test_one_of_several_brokers_is_refused_with_settings_that_work(sign: dict[str, str]) -> None:
    container, variables = Container(), ZOOKEEPER | sign
    for_one, for_three = map(suggested_lines, container.refusal(variables).split("To run three"))
    assert container.load(variables | for_one).controller_quorum_voters.count("@") == 1
    assert container.load(variables | for_three).controller_quorum_voters.count("@") == 3


@pytest.mark.parametrize(
    "variables",
    [{"OTTLA_AUTHORIZER_CLASS_NAME": "standard"}, {"OTTLA_LISTENER_SECURITY_PROTOCOL_MAP": "GRPC:SASL_PLAINTEXT"}],
)
def test_the_image_does_not_allow_an_open_peer_listener_beside_logins_or_acls(variables: dict[str, str]) -> None:
    container, node = Container(), {"OTTLA_NODE_ID": "1", "OTTLA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9190"}
    NodeSecurity(container.load(node))
    with pytest.raises(ConfigurationError, match=r"PEER:.* has no encryption.*OTTLA_ALLOW_INSECURE_LISTENERS"):
        NodeSecurity(container.load(node | variables))
    NodeSecurity(container.load(node | variables | {"OTTLA_ALLOW_INSECURE_LISTENERS": "true"}))
    NodeSecurity(container.load(node | variables | {"OTTLA_LISTENERS": "GRPC://0.0.0.0:9090,PEER://127.0.0.1:9190"}))


def test_a_broker_with_zookeeper_and_sasl_is_refused() -> None:
    secure = {"KAFKA_ADVERTISED_LISTENERS": "SASL_SSL://kafka:9092"}
    assert "TLS and SASL are not translated" in Container().refusal(ZOOKEEPER | secure)


@pytest.mark.parametrize(
    ("variables", "reason"),
    [
        ({"HOSTNAME_COMMAND": "hostname -i"}, "replace it with `KAFKA_ADVERTISED_LISTENERS: "),
        ({"KAFKA_CREATE_TOPICS": "orders:three"}, "'orders:three' is not name:partitions:replicas"),
        ({"KAFKA_CREATE_TOPICS": "a/b:1:1"}, "only ASCII letters"),
    ],
)
def test_what_stops_a_new_node_is_a_warning_for_one_with_data(variables: dict[str, str], reason: str) -> None:
    container, variables = Container(), variables | {"KAFKA_ZOOKEEPER_CONNECT": "zk:2181"}
    assert reason in container.refusal(variables)
    container.create_data(OTTLA)
    assert reason in container.load(variables).warnings[0]


@pytest.mark.parametrize(
    "text", [SERVER_PROPERTIES, "broker.id=0\nzookeeper.connect=zk:2181"], ids=["kraft", "zookeeper"]
)
def test_a_mounted_server_properties_is_not_ignored(text: str) -> None:
    container = Container()
    file = container.write("/etc/kafka/server.properties", text)
    assert "server --config /etc/kafka/server.properties" in container.refusal({})
    assert "no published port reaches them" in container.refusal({}, file)
    assert "://0.0.0.0:9092" in container.load({"OTTLA_ALLOW_INSECURE_LISTENERS": "true"}, file).listeners


@pytest.mark.parametrize(
    "variables",
    [
        {"KAFKA_CREATE_TOPICS": '"orders:3:1, prices:1:1:compact"'},
        {"KAFKA_CREATE_TOPICS": "orders:3:1;prices:1:1:compact", "KAFKA_CREATE_TOPICS_SEPARATOR": ";"},
        {"KAFKA_CREATE_TOPICS": "orders:3:1\nprices:1:1:compact\n", "KAFKA_CREATE_TOPICS_SEPARATOR": "$'\n'"},
    ],
)
def test_a_variable_lists_topics(variables: dict[str, str]) -> None:
    translation = Container().load(ZOOKEEPER | variables).translation
    assert translation.topics == (
        NewTopic(name="orders", partitions=3, replication_factor=1),
        NewTopic(name="prices", partitions=1, replication_factor=1, configs={"cleanup.policy": "compact"}),
    )


@pytest.mark.parametrize(
    ("given", "grpc", "is_open"),
    [
        ("PLAINTEXT://:9092", ["0.0.0.0:9090 broker:9090"], True),
        ("PLAINTEXT://broker:9092", ["127.0.0.1:9090 broker:9090", "broker:9090 broker:9090"], True),
        ("PLAINTEXT://localhost:9092", ["127.0.0.1:9090 127.0.0.1:9090"], False),
        ("PLAINTEXT://:9092,GRPC://127.0.0.1:9090,HTTP://127.0.0.1:8080", ["127.0.0.1:9090 127.0.0.1:9090"], False),
    ],
)
def test_added_listeners_are_as_open_as_kafkas(given: str, grpc: list[str], is_open: bool) -> None:
    variables = {
        "KAFKA_LISTENERS": f"CONTROLLER://:29093,{given}",
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://broker:9092",
    }
    config = Container().load(KRAFT | variables)
    assert addresses(config, "GRPC") == grpc
    assert addresses(config, "HTTP") == [address.replace("9090", "8080") for address in grpc]
    assert ("needs no login" in risks(config)) == is_open
