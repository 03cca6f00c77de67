"""A new cluster with three voters keeps three replicas, unless the operator decides otherwise."""

import pytest

from ottla.cluster.settings.node_config import load
from ottla.kraft.metadata.replication_defaults import replication_defaults

FACTOR, MINIMUM = "default.replication.factor", "min.insync.replicas"


@pytest.mark.parametrize(
    ("voters", "static", "expected"),
    [
        (2, {}, {}),
        (3, {}, {FACTOR: "3", MINIMUM: "2"}),
        (5, {FACTOR: "5"}, {MINIMUM: "2"}),
        (3, {FACTOR: "2"}, {}),
        (3, {MINIMUM: "1"}, {FACTOR: "3"}),
    ],
)
def test_defaults_fill_in_what_is_not_set(voters: int, static: dict[str, str], expected: dict[str, str]) -> None:
    assert replication_defaults(voters, static) == expected


def test_only_a_node_that_is_configured_like_kafka_would_form_a_cluster_with_kafkas_defaults(tmp_path):
    for name, text in (("node.toml", '"num.partitions" = 3'), ("server.properties", "num.partitions=3")):
        (tmp_path / name).write_text(text, "utf-8")
    own = [f"log.dir={tmp_path}/data"]
    kafka = {"cluster.defaults": "kafka"}
    assert load(tmp_path / "node.toml", {}, own).formation_defaults == {}
    assert load(None, {"KAFKA_BOOTSTRAP_SERVERS": "of-a-client:9092"}, own).formation_defaults == {}
    assert load(tmp_path / "server.properties", {}, own).formation_defaults == kafka
    assert load(None, {"KAFKA_LISTENERS": "PLAINTEXT://127.0.0.1:9092"}, own).formation_defaults == kafka
