"""Kafka's variables and its server.properties configure a node."""

from pathlib import Path

import pytest

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings.data_directory import NodeFiles
from ottla.cluster.settings.endpoints import advertised
from ottla.cluster.settings.node_config import NodeConfig, load
from ottla.cluster.settings.security_protocols import refuse_insecure_listeners
from tests.cluster.settings.container import Container
from tests.cluster.settings.kafka_examples import SERVER_PROPERTIES, combined_node, single_node

NODE = combined_node(2, 39092)
ADDED = "GRPC://127.0.0.1:9090,HTTP://127.0.0.1:8080"


@pytest.fixture(autouse=True)
def _own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def in_image(variables: dict[str, str]) -> NodeConfig:
    """Load the settings as the image does, but with Kafka's log.dirs in the working directory."""
    return Container().load(variables | {"KAFKA_LOG_DIRS": "kafka-logs"})


def refusal(variables: dict[str, str]) -> str:
    with pytest.raises(ConfigurationError) as raised:
        in_image(variables)
    return str(raised.value)


def shipped_file(*assignments: str) -> NodeConfig:
    file = Path("server.properties")
    file.write_text(SERVER_PROPERTIES, encoding="utf-8")
    return load(file, {}, ["log.dirs=kafka-logs", *assignments])


def test_a_node_of_apaches_cluster_is_translated() -> None:
    config = in_image(NODE)
    assert (config.node_id, config.controller_quorum_voters) == (2, NODE["KAFKA_CONTROLLER_QUORUM_VOTERS"])
    assert config.listeners == (
        "KAFKA_PLAINTEXT://0.0.0.0:19092,PEER://0.0.0.0:9093,KAFKA_PLAINTEXT_HOST://0.0.0.0:9092,"
        "GRPC://0.0.0.0:9090,HTTP://0.0.0.0:8080"
    )
    addresses = [endpoint.address for endpoint in advertised(config, {}, "container").values()]
    assert addresses[:3] == ["kafka-2:19092", "kafka-2:9093", "localhost:39092"]
    assert (config.log_dir, config.cluster_id, config.warnings) == ("kafka-logs", "", ())
    assert config.static["group.initial.rebalance.delay.ms"] == "0"
    assert {
        "process.roles=broker,controller: the node serves partitions and votes in the metadata quorum",
        "the listener CONTROLLER://:9093 is PEER://0.0.0.0:9093",
        "CLUSTER_ID is not used: the cluster chooses its own id",
    } < set(config.translation.notes)
    assert "remove KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR" in "".join(config.translation.risks)


def test_one_replica_is_no_risk_for_a_single_node() -> None:
    translation = in_image(single_node()).translation
    assert "replica" not in "".join(translation.risks)


def test_the_shipped_file_gives_a_node_on_loopback() -> None:
    config = shipped_file()
    assert config.listeners == f"KAFKA_PLAINTEXT://127.0.0.1:9092,PEER://127.0.0.1:9093,{ADDED}"
    assert config.controller_quorum_voters == "1@localhost:9093"
    refuse_insecure_listeners(config)


def test_a_node_that_advertises_another_host_needs_the_permission_for_insecure_listeners() -> None:
    remote = "advertised.listeners=PLAINTEXT://kafka.example:9092"
    with pytest.raises(ConfigurationError, match=r"allow\.insecure\.listeners=true"):
        refuse_insecure_listeners(shipped_file(remote))
    listeners = shipped_file(remote, "allow.insecure.listeners=true").listeners
    assert listeners == f"KAFKA_PLAINTEXT://0.0.0.0:9092,PEER://0.0.0.0:9093,{ADDED}"


@pytest.mark.parametrize("servers", ["other:9093", "localhost:9094", "localhost:9093,other:9093"])
def test_bootstrap_servers_of_other_nodes_do_not_give_a_cluster_of_one(servers: str) -> None:
    with pytest.raises(ConfigurationError, match=r"list them in controller\.quorum\.voters"):
        shipped_file(f"controller.quorum.bootstrap.servers={servers}")


@pytest.mark.parametrize(
    "variables",
    [{"OTTLA_LISTENERS": "PEER://:9190"}, {"OTTLA_NODE_ID": "7", "OTTLA_CONTROLLER_QUORUM_VOTERS": "7@a:1"}],
)
def test_the_variables_do_not_count_beside_an_ottla_node(variables: dict[str, str]) -> None:
    config = in_image(NODE | variables)
    assert (config.translation, config.log_dir, config.static) == (None, "/var/lib/ottla", {})
    assert "KAFKA_NODE_ID in the environment has no effect: Ottla reads OTTLA_NODE_ID" in config.warnings


def test_other_ottla_variables_override_kafkas_in_any_spelling() -> None:
    kafka = {"KAFKA_NUM_PARTITIONS": "3", "KAFKA_LOG_RETENTION_MS": "5"}
    ottla = {"OTTLA_NUM_PARTITIONS": "4", "OTTLA_LOG_RETENTION_HOURS": "1", "OTTLA_LOG_DIR": "mine"}
    config = in_image(NODE | kafka | ottla)
    assert (config.node_id, config.log_dir, config.warnings) == (2, "mine", ())
    assert (config.static["num.partitions"], config.static["log.retention.ms"]) == ("4", "3600000")


def test_without_log_dirs_the_data_is_in_the_volume_of_the_image() -> None:
    variables = {name.replace("KAFKA_", "KAFKA_CFG_"): value for name, value in NODE.items() if "DIRS" not in name}
    config = load(None, variables | {"OTTLA_LOG_DIR": "/var/lib/ottla"}, [])
    assert (config.node_id, config.log_dir) == (2, "/var/lib/ottla")


def test_variables_that_are_not_broker_settings_get_a_warning() -> None:
    config = in_image(NODE | {"KAFKA_HEAP_OPTS": "-Xmx1G", "KAFKA_CLUSTER_ID": NODE["CLUSTER_ID"]})
    assert [warning.split()[0] for warning in config.warnings] == ["KAFKA_CLUSTER_ID", "KAFKA_HEAP_OPTS"]
    assert config.cluster_id == ""


def test_data_that_was_created_without_the_variables_starts_as_before() -> None:
    Container().create_data("old", is_translated=False)
    config = in_image(NODE | {"OTTLA_LOG_DIR": "old", "KAFKA_AUTHORIZER_CLASS_NAME": "standard"})
    assert (config.alone, config.log_dir, config.translation) == (True, "old", None)
    (warning,) = config.warnings
    assert "the data in old was created without them" in warning


def test_data_that_was_created_with_the_variables_keeps_them() -> None:
    Container().create_data("new", is_translated=True)
    assert in_image(NODE | {"OTTLA_LOG_DIR": "new"}).node_id == 2


def test_all_reasons_for_a_refusal_are_given_at_once() -> None:
    variables = {
        "KAFKA_PROCESS_ROLES": "controller",
        "KAFKA_LISTENERS": "SSL://:9094,CONTROLLER://:9093,USERS://:9092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,users:sasl_plaintext",
        "KAFKA_AUTHORIZER_CLASS_NAME": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "KAFKA_LISTENER_NAME_USERS_PLAIN_SASL_JAAS_CONFIG": "canary",
        "KAFKA_SSL_KEYSTORE_PASSWORD": "canary",
        "KAFKA_DELETE_TOPIC_ENABLE": "false",
    }
    _, *reasons = refusal(NODE | variables).split("\n  ")
    expected = [
        "every Ottla node is also a broker",
        "the listener SSL uses SSL",
        "the listener USERS uses SASL_PLAINTEXT",
        "KAFKA_AUTHORIZER_CLASS_NAME in the environment is not translated",
        "SASL_JAAS_CONFIG in the environment is not translated",
        "KAFKA_SSL_KEYSTORE_PASSWORD in the environment is not translated",
        "topics can always be deleted",
    ]
    assert [part for reason, part in zip(reasons, expected, strict=True) if part not in reason] == []
    assert "canary" not in "".join(reasons)


@pytest.mark.parametrize(
    ("variables", "reason"),
    [
        ({"KAFKA_NODE_ID": ""}, "node.id is missing"),
        ({"KAFKA_CONTROLLER_QUORUM_VOTERS": ""}, "the voters are unknown"),
        ({"KAFKA_CONTROLLER_LISTENER_NAMES": "QUORUM"}, "controller.listener.names must name exactly one"),
        ({"KAFKA_LISTENERS": "CONTROLLER://:9093,localhost:9092"}, "'localhost:9092' is not NAME://host:port"),
        ({"KAFKA_LISTENERS": "CONTROLLER://:9093,PLAINTEXT://:9090"}, "add GRPC://0.0.0.0:PORT"),
        ({"KAFKA_PROCESS_ROLES": ""}, "Set:\n    KAFKA_PROCESS_ROLES: broker,controller"),
    ],
)
def test_an_incomplete_node_is_refused(variables: dict[str, str], reason: str) -> None:
    assert reason in refusal(NODE | variables)


def test_a_broker_gets_a_peer_listener_at_its_inter_broker_host() -> None:
    variables = {"KAFKA_PROCESS_ROLES": "broker", "KAFKA_LISTENERS": "PLAINTEXT://:19092,PLAINTEXT_HOST://:9092"}
    config = in_image(combined_node(4, 59092) | variables)
    assert (config.process_roles, advertised(config, {}, "container")["PEER"].address) == ("broker", "kafka-4:9190")


def test_listeners_of_ottla_and_settings_of_one_listener_are_kept() -> None:
    config = shipped_file(
        "listeners=plaintext://:9092,CONTROLLER://:9093,HTTP://0.0.0.0:8081",
        "listener.name.plaintext.max.connections=5",
    )
    assert config.listeners.endswith(":9093,HTTP://0.0.0.0:8081,GRPC://127.0.0.1:9090")
    assert config.for_listener("KAFKA_PLAINTEXT").max_connections == 5


def test_a_folder_with_kafkas_data_is_refused_with_any_settings() -> None:
    Path("kafka-logs").mkdir()
    Path("kafka-logs/meta.properties").touch()
    assert "has data of Apache Kafka" in refusal(NODE)
    with pytest.raises(ConfigurationError, match="has data of Apache Kafka"):
        load(None, {}, ["log.dir=kafka-logs"])


def test_only_a_folder_in_a_named_volume_outlives_its_container(tmp_path: Path) -> None:
    assert not NodeFiles(str(tmp_path)).is_outside_volume("/logs", anonymous_counts=False)
    files = Container(r"/my\040data").files
    folders = ["/my data", "/my data/logs", "/my data2", "/memory/logs", "/var/lib/ottla"]
    assert [folder for folder in folders if not files.is_outside_volume(folder, anonymous_counts=False)] == folders[:2]
