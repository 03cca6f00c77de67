"""Ten minutes with clients that do everything wrong, while nodes are restarted one after the other.

The restarts end after half of the time, because a restart would hide a leak. OTTLA_TEST_ENDURANCE_S sets another
duration in seconds.
"""

import itertools
import os
import random
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import quantiles
from uuid import uuid4

import confluent_kafka
import grpc
import pytest

from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.sync import Admin, Consumer
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc as rpc
from tests.support.timeouts import LIMIT_S

DURATION_S = float(os.environ.get("OTTLA_TEST_ENDURANCE_S", "600"))
FIRST_S = min(60.0, DURATION_S / 4)
"""Memory at the end is compared with this first part, in which no node is restarted."""
GROWTH_MAX = 1.2
STOP_S_MAX = 10.0
BETWEEN_RESTARTS_S = 15.0
BAD_CLIENTS = 3
BAD_LIFE_S = 2.0, 10.0
TOPIC, PARTITIONS = "kept", 6
PAUSE_S = 0.02

pytestmark = [pytest.mark.level("nightly"), pytest.mark.timeout(DURATION_S + 5 * LIMIT_S)]


def start_nodes(cluster: LocalCluster) -> None:
    """Start the nodes that are down. Always use this, because a node's memory use depends on how it was started."""
    command = [sys.executable, "-m", "ottla", "local", "up", "--dir", str(cluster.folder)]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).with_name("small_budget"))}
    done = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
    assert done.returncode == 0, done.stderr


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Three node processes. Their logs are not checked, because the bad clients give them reason to warn."""
    made = LocalCluster.init(tmp_path / "c", base_port=free_base_port(3, random.Random()))
    try:
        start_nodes(made)
        yield made
    finally:
        made.down()


class Publisher:
    """Publishes over gRPC to all nodes in turn. An unanswered request is resent with the same id."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._channels = [grpc.insecure_channel(each.grpc) for each in cluster.nodes]
        self._listeners = itertools.cycle([rpc.MessagingServiceStub(each) for each in self._channels])
        self.acknowledged: list[str] = []

    def run(self, over: threading.Event) -> None:
        """Publish until `over` is set."""
        while not over.is_set():
            name = f"grpc {uuid4()}"
            record = log_pb2.Record(key_text=name, value_text=name)
            request = pb.PublishRequest(topic=TOPIC, records=[record], request_id=name)
            while True:
                try:
                    next(self._listeners).Publish(request, timeout=5)
                except grpc.RpcError as error:
                    if error.code() is grpc.StatusCode.INVALID_ARGUMENT:
                        raise
                    # The node is down, busy or shutting down, so retry at the next one.
                    over.wait(PAUSE_S)
                else:
                    break
            self.acknowledged.append(name)
            over.wait(PAUSE_S)
        for channel in self._channels:
            channel.close()


class KafkaPublisher:
    """Publishes with librdkafka's idempotent producer."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._producer = confluent_kafka.Producer(
            {
                "bootstrap.servers": ",".join(each.kafka for each in cluster.nodes),
                "enable.idempotence": True,
                "log_level": 0,
            }
        )
        self.acknowledged: list[str] = []
        self.refused: list[str] = []

    def run(self, over: threading.Event) -> None:
        """Publish until `over` is set."""
        while not over.is_set():
            name = f"kafka {uuid4()}"
            self._producer.produce(TOPIC, name, name, on_delivery=self._delivered)
            self._producer.poll(0)
            over.wait(PAUSE_S)
        self._producer.flush(LIMIT_S)

    def _delivered(self, error: confluent_kafka.KafkaError | None, message: confluent_kafka.Message) -> None:
        if error is None:
            value = message.value()
            assert value is not None
            self.acknowledged.append(value.decode())
        else:
            self.refused.append(str(error))


def behave_badly(cluster: LocalCluster, over: threading.Event, seed: int) -> None:
    """Run one bad client at a time, against all nodes in turn, and kill each after a while."""
    rng = random.Random(seed)
    nodes = itertools.cycle(cluster.nodes)
    for _ in range(seed):
        next(nodes)
    while not over.is_set():
        node = next(nodes)
        client = subprocess.Popen(
            [
                sys.executable,
                "-m",
                "tests.integration.endurance.bad_client",
                *(str(rng.random()), TOPIC, node.grpc, node.http, node.kafka),
            ],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        over.wait(rng.uniform(*BAD_LIFE_S))
        assert client.poll() is None, f"a bad client ended by itself: {client.returncode}"
        client.kill()
        client.wait()


class Memory:
    """The resident size of each node's process, in MB."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster

    def now(self) -> dict[int, float]:
        """Return the current sizes by node id."""
        found = {}
        for node in self._cluster.nodes:
            status = Path(f"/proc/{processes.pid(node)}/status").read_text(encoding="ascii")
            line = next(each for each in status.splitlines() if each.startswith("VmRSS"))
            found[node.node_id] = int(line.split()[1]) / 1024
        return found

    def usual(self, seconds: float) -> dict[int, float]:
        """Return each node's 10th percentile size. This ignores large requests, which may run half the time."""
        ends_s = time.monotonic() + seconds
        found = defaultdict(list)
        while time.monotonic() < ends_s:
            for node, size in self.now().items():
                found[node].append(size)
            time.sleep(0.5)
        return {node: quantiles(sizes, n=10)[0] for node, sizes in found.items()}


def restarted(cluster: LocalCluster, node_id: int) -> float:
    """Stop a node and start it again; returns how many seconds the stop has taken."""
    began_s = time.monotonic()
    cluster.stop(node_id)
    took_s = time.monotonic() - began_s
    start_nodes(cluster)
    return took_s


def kept(bootstrap: str, count: int) -> Counter[str]:
    """Count the topic's values, until `count` records have been read or the time limit expires."""
    found: Counter[str] = Counter()
    with Consumer(bootstrap) as consumer:
        consumer.assign([(TOPIC, each) for each in range(PARTITIONS)])
        ends_s = time.monotonic() + LIMIT_S
        while found.total() < count and time.monotonic() < ends_s:
            found.update((each.value or b"").decode() for each in consumer.poll(timeout_s=5))
    return found


def test_nodes_stay_small_stop_soon_and_lose_nothing(cluster: LocalCluster) -> None:
    with Admin(cluster.bootstrap) as admin:
        for topic in (TOPIC, "bad"):
            admin.create_topic(topic, partitions=PARTITIONS, replication_factor=3)
    over, memory = threading.Event(), Memory(cluster)
    publishers = (Publisher(cluster), KafkaPublisher(cluster))
    stops_s: list[float] = []
    began_s = time.monotonic()
    with ThreadPoolExecutor() as threads:
        working = [threads.submit(each.run, over) for each in publishers]
        working += [threads.submit(behave_badly, cluster, over, number) for number in range(BAD_CLIENTS)]
        try:
            # Warm up: a node's memory grows until it has seen every kind of bad request.
            time.sleep(FIRST_S / 2)
            first = memory.usual(FIRST_S / 2)
            nodes = itertools.cycle(each.node_id for each in cluster.nodes)
            while time.monotonic() < began_s + DURATION_S / 2 or len(stops_s) < len(cluster.nodes):
                stops_s.append(restarted(cluster, next(nodes)))
                time.sleep(BETWEEN_RESTARTS_S)
            time.sleep(max(0.0, began_s + DURATION_S - FIRST_S - time.monotonic()))
            last = memory.usual(FIRST_S)
        finally:
            over.set()
    for each in working:
        each.result()
    print(f"memory at first {first}, at last {last}; stops {stops_s}")
    assert not publishers[1].refused
    acknowledged = {each for publisher in publishers for each in publisher.acknowledged}
    assert len(acknowledged) > DURATION_S
    found = kept(cluster.bootstrap, len(acknowledged))
    assert not acknowledged - found.keys(), "acknowledged records are lost"
    # librdkafka may send a batch to a new leader before the batches that the old leader rejected. It then bumps its
    # epoch for all of them, which duplicates any that had been appended (its log: "skipped sequence numbers").
    doubled = [each for each, count in found.items() if count > 1]
    assert all(each.startswith("kafka") for each in doubled), "records are there twice"
    assert max(stops_s) < STOP_S_MAX
    assert all(last[node] <= GROWTH_MAX * first[node] for node in first), (first, last)
