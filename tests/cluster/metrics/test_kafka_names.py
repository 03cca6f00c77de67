"""Kafka's names, in both spellings."""

import asyncio

import pytest

from ottla.cluster.counters import IsrChanges, TopicCounters
from ottla.cluster.metrics import kafka_names, redpanda_names
from ottla.cluster.metrics.cluster_counts import ClusterCounts
from ottla.cluster.metrics.cluster_facts import ClusterFacts
from ottla.cluster.metrics.kafka_names import CONFLUENT, STRIMZI, MetricSpelling
from ottla.cluster.metrics.node_snapshot import NodeSnapshot, QuorumFacts, ReplicaCounts, ReplicaFacts
from ottla.cluster.metrics.process import ProcessFacts
from ottla.common.histogram import Durations
from ottla.common.prometheus import render
from ottla.kraft.metadata.degradation import Degradation, Reason
from ottla.kraft.metadata.image import EMPTY_IMAGE
from ottla.kraft.raft.membership import Member
from ottla.kraft.raft.ready import Role
from ottla.kraft.raft.status import RaftStatus


def facts(*, is_controller: bool = False) -> NodeSnapshot:
    """Return the facts of a node that leads one of its two partitions, which is under-replicated."""
    counted, took = TopicCounters(), Durations()
    counted.records_in = 7
    took.add(10**6)
    members = (Member(1, "a:1"), Member(2, "b:1"))
    return NodeSnapshot(
        node_id=1,
        image=EMPTY_IMAGE,
        ready=True,
        replicas=[
            ReplicaFacts("t", 0, True, False, 100, 0, 7, 3, 2, 2),
            ReplicaFacts("t", 1, False, False, 100, 0, 7, 0, 0, 0),
        ],
        counts=ReplicaCounts(led=1, behind=1, at_min=1),
        is_controller=is_controller,
        controller_id=2,
        cluster=ClusterCounts(brokers=2, fenced=1, http=3, topics=1, partitions=2, offline=1, under_min=4),
        quorum=QuorumFacts(RaftStatus(1, Role.LEADER, 4, 1, 9, 9, 9, 1, 9, 0, members, None, ()), 5, 6, took, 1.5),
        topics={"t": counted},
        total=counted,
        isr_changes=IsrChanges(),
        requests={"Produce": took},
        recent={"Produce": took},
        loop_delays=took,
        idle=0.9,
        connections={"KAFKA": 3},
        process=ProcessFacts(1.5, 80 << 20, 30, 1000, 1.0),
        disk_free_bytes=5,
        disk_total_bytes=10,
        clock_off_s=-90.0,
        degradations=[Degradation(2, Reason.BROKEN_LINK, 3)],
    )


def text(found: NodeSnapshot, spelling: MetricSpelling) -> str:
    async def run() -> bytes:
        families = await kafka_names.families(found, spelling)
        return b"".join(await render(families, openmetrics=False))

    return asyncio.run(run()).decode()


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
