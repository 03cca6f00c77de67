"""A real Prometheus scrapes the nodes and evaluates the alerts and dashboards in deploy/monitoring/."""

import asyncio
import json
import re
import shutil
import subprocess
import urllib.parse
import urllib.request
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from ottla import Admin, Consumer
from ottla.common import health_rules
from ottla.common.disk_space import is_filling_up
from ottla.local.cluster import LocalCluster
from ottla.local.layout import LocalNode
from tests.integration.load import Load
from tests.support.prometheus import MONITORING, Prometheus
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("prometheus"), pytest.mark.timeout(900)]

# By path, the metrics that existing dashboards and alerts query: the JMX exporter's, kafka_exporter's and Redpanda's.
PAGES = {
    "/metrics": """
        kafka_server_replicamanager_leadercount kafka_server_replicamanager_partitioncount
        kafka_server_replicamanager_underreplicatedpartitions kafka_server_replicamanager_underminisrpartitioncount
        kafka_server_replicamanager_isrshrinks_total kafka_server_replicamanager_isrexpands_total
        kafka_cluster_partition_atminisr kafka_cluster_partition_underminisr kafka_cluster_partition_replicascount
        kafka_controller_kafkacontroller_activecontrollercount kafka_controller_kafkacontroller_offlinepartitionscount
        kafka_controller_controllerstats_uncleanleaderelections_total
        kafka_server_brokertopicmetrics_messagesin_total kafka_server_brokertopicmetrics_bytesin_total
        kafka_server_brokertopicmetrics_bytesout_total kafka_server_brokertopicmetrics_totalproducerequests_total
        kafka_server_brokertopicmetrics_totalfetchrequests_total
        kafka_server_brokertopicmetrics_failedproducerequests_total
        kafka_server_brokertopicmetrics_failedfetchrequests_total kafka_log_log_size
        kafka_log_logmanager_offlinelogdirectorycount kafka_network_socketserver_networkprocessoravgidle_percent
        kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent
        kafka_server_socket_server_metrics_connection_count process_open_fds
        kafka_server_raftmetrics_current_leader kafka_server_raftmetrics_current_epoch
        kafka_server_raftmetrics_high_watermark kafka_server_raftmetrics_log_end_offset
        kafka_server_raftmetrics_commit_latency_avg kafka_server_raftmetrics_append_records_rate
        kafka_server_raftmetrics_fetch_records_rate kafka_server_raftmetrics_current_state
        kafka_server_raftchannelmetrics_incoming_byte_total kafka_server_raftchannelmetrics_outgoing_byte_total
        kafka_network_requestmetrics_totaltimems kafka_network_requestmetrics_requests_total""",
    "/metrics/cluster": """
        kafka_brokers kafka_broker_info kafka_topic_partitions kafka_topic_partition_current_offset
        kafka_topic_partition_oldest_offset kafka_topic_partition_leader kafka_topic_partition_replicas
        kafka_topic_partition_in_sync_replica kafka_topic_partition_leader_is_preferred
        kafka_topic_partition_under_replicated_partition kafka_consumergroup_current_offset
        kafka_consumergroup_lag kafka_consumergroup_current_offset_sum kafka_consumergroup_lag_sum
        kafka_consumergroup_members kafka_consumergroup_group_lag_seconds
        kafka_consumergroup_group_max_lag_seconds""",
    "/public_metrics": """
        redpanda_kafka_max_offset redpanda_kafka_under_replicated_replicas redpanda_kafka_request_bytes_total
        redpanda_kafka_records_produced_total redpanda_kafka_records_fetched_total
        redpanda_kafka_request_latency_seconds_bucket redpanda_raft_leadership_changes
        redpanda_storage_disk_free_bytes redpanda_storage_disk_total_bytes redpanda_application_build
        redpanda_application_uptime_seconds_total redpanda_rpc_active_connections""",
}

# The queries of the variables and panels in dashboard 7589 of grafana.com, "Kafka Exporter Overview".
BOARD_7589 = (
    'kafka_consumergroup_current_offset{job=~"ottla-cluster", instance="ottla"}',
    'kafka_topic_partition_current_offset{instance="ottla",topic!="__consumer_offsets"}',
    'sum(rate(kafka_topic_partition_current_offset{instance="ottla", topic=~"watched"}[1m])) by (topic)',
    'sum(kafka_consumergroup_lag{instance="ottla",topic=~"watched"}) by (consumergroup, topic)',
    'sum(delta(kafka_topic_partition_current_offset{instance=~"ottla", topic=~"watched"}[5m])/5) by (topic)',
    'sum(delta(kafka_consumergroup_current_offset{instance=~"ottla",topic=~"watched"}[5m])/5) by (topic)',
    'sum by(topic) (kafka_topic_partitions{instance="ottla",topic=~"watched"})',
)


def configured(cluster: LocalCluster) -> str:
    """Return our Prometheus configuration for a cluster. It names two nodes; service discovery finds the third."""
    config = (MONITORING / "prometheus.yml").read_text(encoding="utf-8").replace("15s", "1s")
    for node in cluster.nodes[:2]:
        config = config.replace(f"node{node.node_id}:8080", node.http)
    return config.replace("node3:8080", cluster.node(2).http)


def only(config: str, nodes: Sequence[LocalNode]) -> str:
    """Return the configuration with a static list of nodes instead of service discovery."""
    targets = json.dumps([node.http for node in nodes])
    config = re.sub(r"http_sd_configs: &nodes\n( +- .*\n)+", "http_sd_configs: *nodes\n", config)
    return config.replace("http_sd_configs: *nodes", f"static_configs: [{{targets: {targets}}}]")


@pytest.fixture
def prometheus(tmp_path: Path, own_cluster: LocalCluster) -> Iterator[Prometheus]:
    server = Prometheus(tmp_path, configured(own_cluster))
    try:
        yield server
    finally:
        server.stop()


@asynccontextmanager
async def busy(cluster: LocalCluster) -> AsyncIterator[None]:
    """Write to a topic continuously, and read it with a group."""

    async def read(consumer: Consumer) -> None:
        while True:
            await consumer.poll(0.2, max_records=20)
            await consumer.commit()

    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topic("watched", partitions=3, replication_factor=3)
    async with (
        Load(cluster.bootstrap, "watched").running(),
        Consumer(cluster.bootstrap, group_id="readers") as consumer,
        asyncio.TaskGroup() as tasks,
    ):
        await consumer.subscribe(["watched"])
        reading = tasks.create_task(read(consumer))
        try:
            yield
        finally:
            reading.cancel()


async def until(condition: Any, what: str) -> None:
    """Wait until a condition on Prometheus's data holds."""
    try:
        async with asyncio.timeout(LIMIT_S):
            while True:
                if await asyncio.to_thread(condition):
                    return
                await asyncio.sleep(0.2)
    except TimeoutError:
        raise AssertionError(f"not within {LIMIT_S} s: {what}") from None


def dashboard() -> Any:
    return json.loads((MONITORING / "grafana/dashboards/ottla.json").read_text(encoding="utf-8"))


def panels() -> list[tuple[str, str]]:
    """Return the title and query of every panel in our dashboard."""
    return [
        (panel["title"], target["expr"].replace("$topic", ".+").replace("$__rate_interval", "1m"))
        for panel in dashboard()["panels"]
        for target in panel["targets"]
    ]


async def test_boards_have_data_and_a_dead_node_raises_an_alert(
    own_cluster: LocalCluster, prometheus: Prometheus
) -> None:
    async with busy(own_cluster):
        for title, query in [*panels(), *((each, each) for each in BOARD_7589)]:
            await until(lambda query=query: prometheus.has(query), f"data for {title}: {query}")
        await until(lambda: prometheus.errors() == [], f"{prometheus.errors()}")
        assert await asyncio.to_thread(prometheus.value, "count(up{job='ottla'})") == "3"
        total = "sum(kafka_topic_partitions{topic='watched'})"
        await until(lambda: prometheus.value(total) == "3", "partitions counted once")
        await until(lambda: not prometheus.firing(), "peace")
        serving = dict(panels())["Serving nodes"]
        await until(lambda: prometheus.value(serving) == "1", "all nodes serving")
        own_cluster.kill(2)
        await until(lambda: prometheus.value(serving) == str(2 / 3), "two of three nodes serving")
        await until(lambda: prometheus.firing() >= {"OttlaNodeDown", "OttlaUnderReplicated"}, "the alerts")
        own_cluster.start(2)
        await until(lambda: not prometheus.firing(), "the end of all alerts")


async def test_nothing_is_missed_when_the_controller_is_not_scraped(tmp_path: Path, own_cluster: LocalCluster) -> None:
    async with busy(own_cluster), Admin(own_cluster.bootstrap) as admin:
        controller = (await admin.describe_cluster()).controller_id
        others = [node for node in own_cluster.nodes if node.node_id != controller]
        server = Prometheus(tmp_path, only(configured(own_cluster), others))
        try:
            lag = "count(kafka_consumergroup_lag_sum{consumergroup='readers'})"
            await until(lambda: server.value(lag) == "1", "the lag of the group, once")
            await until(lambda: server.firing() == {"OttlaNodeNotScraped"}, "the one alert")
            own_cluster.kill(others[0].node_id)
            await until(lambda: "OttlaUnderReplicated" in server.firing(), "the alert")
            await until(lambda: server.value(lag) == "1", "the lag, from the other node")
            assert "OttlaNoController" not in server.firing()
        finally:
            server.stop()


def run_promtool_test(path: Path) -> None:
    tested = subprocess.run(["promtool", "test", "rules", str(path)], capture_output=True, text=True, check=False)
    assert tested.returncode == 0, tested.stdout + tested.stderr


def test_each_alert_fires_on_what_it_is_for(tmp_path: Path) -> None:
    shutil.copy(MONITORING / "alerts.yml", tmp_path)
    shutil.copy(Path(__file__).with_name("alerts_test.yml"), tmp_path)
    run_promtool_test(tmp_path / "alerts_test.yml")


def around(*limits: float) -> list[float]:
    return [limit + step for limit in limits for step in (-1, 0, 1)]


RULES = {
    "OttlaFilesRunOut": (
        health_rules.runs_out_of_files,
        {"process_open_fds": around(health_rules.OPEN_FILES_MAX * 1000), "process_max_fds": [1000]},
    ),
    "OttlaCertificateExpires": (
        health_rules.expires_soon,
        {"ottla_tls_expiry_days": around(health_rules.CERTIFICATE_DAYS_MIN)},
    ),
    "OttlaGroupIsBehind": (
        health_rules.is_far_behind,
        {"kafka_consumergroup_group_max_lag_seconds": around(health_rules.LAG_MAX_S)},
    ),
    "OttlaDiskFillsUp": (
        lambda free, total, logs: is_filling_up(free_bytes=free, total_bytes=total, logs_bytes=logs),
        {"ottla_disk_free_bytes": around(10, 20), "ottla_disk_size_bytes": [100], "ottla_disk_logs_bytes": [0, 60]},
    ),
    "OttlaBackupIsOld": (
        health_rules.is_backup_overdue,
        {"ottla_backup_age_seconds": around(60, 900), "ottla_backup_interval_seconds": [10, 300]},
    ),
}
"""Alerts that repeat a rule of the command or the console: the rule, and for each argument a metric with values."""


@pytest.mark.parametrize("alert", RULES)
def test_an_alert_fires_exactly_where_the_shared_rule_finds_a_problem(tmp_path: Path, alert: str) -> None:
    rule, metrics = RULES[alert]
    verdicts = {values: rule(*values) for values in product(*metrics.values())}
    assert set(verdicts.values()) == {False, True}
    firing = f'count(ALERTS{{alertname="{alert}",alertstate="firing"}})'
    tests = [
        {
            "name": str(values),
            "interval": "1m",
            "input_series": [
                {"series": f'{name}{{job="ottla",instance="a"}}', "values": f"{value}x15"}
                for name, value in zip(metrics, values, strict=True)
            ],
            "promql_expr_test": [
                {"expr": firing, "eval_time": "15m", "exp_samples": [{"labels": "{}", "value": 1}] * is_problem}
            ],
        }
        for values, is_problem in verdicts.items()
    ]
    shutil.copy(MONITORING / "alerts.yml", tmp_path)
    (tmp_path / "rule.yml").write_text(json.dumps({"rule_files": ["alerts.yml"], "tests": tests}), encoding="utf-8")
    run_promtool_test(tmp_path / "rule.yml")


@pytest.mark.parametrize(
    ("up", "ready", "share"),
    [
        pytest.param("111", "111", 1, id="all serve"),
        pytest.param("111", "110", 2 / 3, id="one does not serve"),
        pytest.param("110", "11", 2 / 3, id="one is down"),
        pytest.param("11", "11", 2 / 3, id="one is not among the targets"),
        pytest.param("1110", "111", 3 / 4, id="one is down and has never joined"),
    ],
)
def test_the_tile_of_serving_nodes_is_green_only_while_all_serve(
    tmp_path: Path, up: str, ready: str, share: float
) -> None:
    (tile,) = (panel for panel in dashboard()["panels"] if panel["title"] == "Serving nodes")
    steps = tile["fieldConfig"]["defaults"]["thresholds"]["steps"]
    assert steps == [{"color": "red", "value": None}, {"color": "green", "value": 1}]
    series = [
        {"series": f'{name}{{job="ottla",instance="{node}"}}', "values": value}
        for name, values in (("up", up), ("ottla_ready", ready), ("ottla_cluster_http_nodes", "3" * len(ready)))
        for node, value in enumerate(values)
    ]
    query = {"expr": tile["targets"][0]["expr"], "exp_samples": [{"labels": "{}", "value": share}]}
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [query]}
    (tmp_path / "tile.yml").write_text(json.dumps({"tests": [test]}), encoding="utf-8")
    run_promtool_test(tmp_path / "tile.yml")


def test_promtool_reports_no_problems(own_cluster: LocalCluster) -> None:
    for words in (["rules", "alerts.yml"], ["config", "prometheus.yml"]):
        checked = subprocess.run(["promtool", "check", *words], cwd=MONITORING, capture_output=True, check=False)
        assert checked.returncode == 0, checked.stderr

    async def run() -> None:
        async with busy(own_cluster):
            for path, names in PAGES.items():
                await until(lambda path=path, names=names: not missing(path, names), f"all of {path}")
                await asyncio.to_thread(check, path)

    def read(path: str) -> list[bytes]:
        """Scrape every node, because only some lead the partitions or coordinate the group."""
        texts = []
        for node in own_cluster.nodes:
            with urllib.request.urlopen(f"http://{node.http}{path}") as answer:
                texts.append(answer.read())
        return texts

    def missing(path: str, names: str) -> set[str]:
        found = {re.split(r"[{ ]", line)[0] for line in b"".join(read(path)).decode().splitlines()}
        return set(names.split()) - found

    def check(path: str) -> None:
        for text in read(path):
            linted = subprocess.run(["promtool", "check", "metrics"], input=text, capture_output=True, check=False)
            assert (linted.returncode, linted.stdout, linted.stderr) == (0, b"", b""), path

    asyncio.run(run())
