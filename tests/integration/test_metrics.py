"""The metrics of a cluster's nodes, and their sums."""

import asyncio
import json
import re
import time
import urllib.request
from collections import Counter
from typing import Any

import grpc
import pytest

from ottla import Admin, Consumer, Producer, sync
from ottla.local.cluster import LocalCluster
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

RECORDS = 300


def read(address: str, page: str) -> dict[str, float]:
    """All series of a page."""
    with urllib.request.urlopen(f"http://{address}{page}", timeout=60) as answer:
        lines = answer.read().decode().splitlines()
    found = (re.fullmatch(r"([^#].*) ([^ ]+)", line) for line in lines)
    return {match[1]: float(match[2]) for match in found if match is not None}


def test_sums_over_all_nodes_are_what_clients_did(cluster: LocalCluster) -> None:
    async def run() -> None:
        async with Admin(cluster.bootstrap) as admin:
            await admin.create_topic("counted", partitions=4, replication_factor=3)
        async with Producer(cluster.bootstrap) as producer:
            for number in range(RECORDS):
                await producer.send("counted", b"x", partition=number % 4)
        async with Consumer(cluster.bootstrap) as consumer:
            consumer.assign(await consumer.partitions_of("counted"))
            count = 0
            while count < RECORDS:
                count += len(await consumer.poll())

    asyncio.run(run())
    total: Counter[str] = Counter()
    for node in cluster.nodes:
        total.update(read(node.http, "/metrics"))
    prefix = "kafka_server_brokertopicmetrics"
    assert total[f'{prefix}_messagesin_total{{topic="counted"}}'] == RECORDS
    assert total[f"{prefix}_messagesin_total"] >= RECORDS
    assert total[f'{prefix}_bytesin_total{{topic="counted"}}'] > RECORDS
    assert total[f'{prefix}_bytesout_total{{topic="counted"}}'] > RECORDS
    assert total["kafka_controller_kafkacontroller_activecontrollercount"] == 1
    assert total["kafka_controller_kafkacontroller_activebrokercount"] == 3
    assert total["kafka_server_replicamanager_leadercount"] * 3 == (total["kafka_server_replicamanager_partitioncount"])


def test_any_node_reports_cluster_metrics_and_from_one_selects_one(cluster: LocalCluster) -> None:
    told = [read(node.http, "/metrics/cluster")["kafka_brokers"] for node in cluster.nodes]
    assert told == [3, 3, 3]
    for scraped in (cluster.nodes, cluster.nodes[1:]):
        for _ in range(4):
            # The node reuses a response for one second.
            time.sleep(1.1)
            alone = [bool(read(node.http, "/metrics/cluster?from=one")) for node in scraped]
        assert alone == [node is scraped[0] for node in scraped]


def test_every_node_lists_all_nodes_to_prometheus(cluster: LocalCluster) -> None:
    for node in cluster.nodes:
        with urllib.request.urlopen(f"http://{node.http}/metrics/targets", timeout=60) as answer:
            assert answer.headers["Content-Type"].startswith("application/json")
            (group,) = json.load(answer)
        assert sorted(group["targets"]) == sorted(each.http for each in cluster.nodes)


def test_records_that_a_node_without_a_replica_delivers_are_in_the_metrics_and_the_console(
    cluster: LocalCluster,
) -> None:
    with sync.Admin(cluster.bootstrap) as admin:
        admin.create_topic("pulled", partitions=1, replication_factor=1)
    leader = _console(cluster.nodes[0].http, "topics/pulled")["partitions"][0]["leader"]
    node = next(node for node in cluster.nodes if node.node_id != leader)
    series = 'kafka_server_brokertopicmetrics_bytesout_total{topic="pulled"}'
    deadline_s = time.monotonic() + LIMIT_S
    with grpc.insecure_channel(node.grpc) as channel:
        client = MessagingServiceStub(channel)
        # Rates are differences between samples, so the traffic continues until all views show it.
        while not (
            read(node.http, "/metrics").get(series)
            and _console(node.http, "topics/pulled")["summary"].get("records_out_per_s")
            and any(_console(node.http, "topics/pulled/history")["bytes_out_per_s"])
        ):
            assert time.monotonic() < deadline_s
            client.Publish(pb.PublishRequest(topic="pulled", records=[Record(value=b"x")]))
            client.Pull(pb.PullRequest(group="pulled", topics=["pulled"]))


def _console(address: str, path: str) -> Any:
    with urllib.request.urlopen(f"http://{address}/api/v1/{path}", timeout=LIMIT_S) as response:
        return json.load(response)
