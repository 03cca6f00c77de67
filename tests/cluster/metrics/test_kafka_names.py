"""Kafka's names, in both spellings."""

import asyncio

import pytest

from ottla.cluster.metrics import redpanda_names
from ottla.cluster.metrics.cluster_facts import ClusterFacts
from ottla.cluster.metrics.kafka_names import CONFLUENT, STRIMZI, MetricSpelling
from ottla.cluster.metrics.node_snapshot import NodeSnapshot
from ottla.kraft.metadata.image import EMPTY_IMAGE
from tests.support.metrics import facts, text


@pytest.mark.parametrize(
    ("spelling", "lines"),
    [
        (
            STRIMZI,
            (
                'kafka_server_brokertopicmetrics_messagesin_total{topic="t"} 7',
                "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent 0.9",
                'kafka_server_raftmetrics_current_state{current_state="leader"} 1',
                "kafka_server_replicamanager_isrshrinks_total 0",
            ),
        ),
        (
            CONFLUENT,
            (
                'kafka_server_brokertopicmetrics_messagesinpersec{topic="t"} 7',
                "kafka_server_kafkarequesthandlerpool_requesthandleravgidlepercent 0.9",
                'kafka_server_raft_metrics_current_state{current_state="leader"} 1',
                "kafka_server_replicamanager_isrshrinkspersec 0",
            ),
        ),
    ],
)
def test_both_spellings(spelling: MetricSpelling, lines: tuple[str, ...]) -> None:
    found = text(facts(), spelling)
    for line in (
        *lines,
        "kafka_server_replicamanager_underreplicatedpartitions 1",
        "ottla_clock_offset_seconds -90.0",
        'ottla_broker_degraded{broker="3",reason="broken_link"} 1',
        f"{spelling.quorum}_commit_latency_avg 1.0",
        f"{spelling.quorum}_append_records_rate 1.5",
        f"{spelling.quorum}_fetch_records_rate 0.0",
        'kafka_cluster_partition_underreplicated{topic="t",partition="0"} 1',
        'kafka_log_log_size{topic="t",partition="1"} 100',
    ):
        assert f"\n{line}\n" in found
    # Only the leader of a partition reports its replicas.
    assert 'kafka_cluster_partition_underreplicated{topic="t",partition="1"}' not in found


def test_the_active_controller_alone_counts_the_cluster() -> None:
    """Dashboards sum over all nodes."""
    active = text(facts(is_controller=True), STRIMZI)
    other = text(facts(), STRIMZI)
    name = "\nkafka_controller_kafkacontroller_"
    assert f"{name}activecontrollercount 1\n" in active
    assert f"{name}offlinepartitionscount 1\n" in active
    assert f"{name}activecontrollercount 0\n" in other
    assert f"{name}offlinepartitionscount 0\n" in other


@pytest.mark.parametrize("is_controller", [True, False])
def test_every_node_has_the_figures_that_alerts_ask_for(is_controller: bool) -> None:
    """Alerts must not depend on whether the controller is scraped."""
    found = text(facts(is_controller=is_controller), STRIMZI)
    assert "\nottla_cluster_controller 2\n" in found
    assert "\nottla_cluster_http_nodes 3\n" in found
    assert "\nottla_cluster_offline_partitions 1\n" in found
    assert "\nottla_cluster_under_min_isr_partitions 4\n" in found


def test_redpandas_names_of_the_cluster_come_from_its_controller() -> None:
    nothing = ClusterFacts(EMPTY_IMAGE, {}, [])

    def names(found: NodeSnapshot) -> set[str]:
        return {each.name for each in asyncio.run(redpanda_names.families(found, nothing))}

    controllers = names(facts(is_controller=True))
    assert controllers - names(facts()) == {
        "redpanda_cluster_brokers",
        "redpanda_cluster_topics",
        "redpanda_cluster_partitions",
        "redpanda_cluster_unavailable_partitions",
    }
