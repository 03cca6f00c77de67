"""The loads with which `benchmarks.compare` measures either broker. All producers use acks=all."""

import itertools
import os
import shutil
import statistics
import subprocess
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from benchmarks.clusters import TIMEOUT_S, ProcessCluster
from benchmarks.process_usage import cpu_s, resident_mb

REPLICAS = 3
PARTITIONS = 6
SIZES = {"100 B": 100, "1 KB": 1024, "10 KB": 10240}
BATCHED = {"linger.ms": 5, "batch.size": 262144, "queue.buffering.max.messages": 0, "queue.buffering.max.kbytes": 32768}
UNBATCHED = {"linger.ms": 0, "batch.num.messages": 1, "queue.buffering.max.messages": 1000}
RETRY_QUICKLY = {"enable.idempotence": True, "retry.backoff.ms": 20, "retry.backoff.max.ms": 200}
"""With librdkafka's defaults, its backoff is most of a short failover, and hides differences between brokers."""
CLIENT_DEFAULTS = {"linger.ms": 5}
"""Undoes the only setting in which a `SteadyProducer` differs from librdkafka's defaults, besides its time limit."""
STEADY_RATE = 200
CPU = "broker CPU s per million records"

Figures = dict[str, float]


class Transfer(NamedTuple):
    """The records that a client has produced or consumed, and the time that this took."""

    records: int
    elapsed_s: float
    broker_cpu_s: float
    batches: int = 0
    """Only `produce-keys` counts them."""

    @property
    def cpu_s_per_million(self) -> float:
        """The processor time of all nodes for a million records."""
        return self.broker_cpu_s / self.records * 1e6


class Ack(NamedTuple):
    """When a record was sent, and when it was acknowledged."""

    sent_s: float
    acked_s: float


class SteadyProducer:
    """Sends single records at STEADY_RATE, and times their acknowledgements."""

    def __init__(self, cluster: ProcessCluster, topic: str, settings: dict[str, Any], value_bytes: int = 1024) -> None:
        """Connect, and wait for the acknowledgement of a first record."""
        self.acks: list[Ack] = []
        self._topic = topic
        self._value = os.urandom(value_bytes)
        self._producer = _producer(cluster, {"linger.ms": 0, **settings})
        self._send()
        self.flush()

    def send_for(self, seconds: float) -> None:
        """Send until a record is acknowledged that was sent this long from now. Raises KafkaException."""
        due_s = time.perf_counter()
        end_s = due_s + seconds
        while self.acks[-1].sent_s < end_s:
            if (wait_s := due_s - time.perf_counter()) > 0:
                self._producer.poll(wait_s)
            else:
                self._send()
                self._producer.poll(0)
                due_s += 1 / STEADY_RATE

    def latency_ms(self, percent: int) -> float:
        """Return a percentile of the acknowledgements, without the first."""
        latencies_ms = [(ack.acked_s - ack.sent_s) * 1000 for ack in self.acks[1:]]
        return statistics.quantiles(latencies_ms, n=100, method="inclusive")[percent - 1]

    def flush(self) -> None:
        """Wait for all acknowledgements. Raises KafkaException."""
        self._producer.flush()

    def _send(self) -> None:
        sent_s = time.perf_counter()

        def on_delivery(error: KafkaError | None, message: object) -> None:
            _raise_error(error, message)
            self.acks.append(Ack(sent_s, time.perf_counter()))

        self._producer.produce(self._topic, self._value, on_delivery=on_delivery)


def build_load_generator(folder: Path) -> Path:
    """Build the franz-go client of benchmarks/load, and return its path."""
    if not shutil.which("go"):
        raise SystemExit("the load generator needs Go: put `go` on the PATH")
    subprocess.run(["go", "build", "-o", folder / "load", "."], cwd=Path(__file__).with_name("load"), check=True)
    return folder / "load"


def run_load_generator(generator: Path, cluster: ProcessCluster, topic: str, *arguments: object) -> Transfer:
    """Run a command of benchmarks/load/main.go."""
    command = [str(generator), cluster.addresses, topic, *map(str, arguments)]
    began_s, began_cpu_s = time.perf_counter(), cpu_s(cluster.pids)
    records, *batches = map(int, subprocess.check_output(command, timeout=TIMEOUT_S).split())
    return Transfer(records, time.perf_counter() - began_s, cpu_s(cluster.pids) - began_cpu_s, *batches)


def measure_start(cluster: ProcessCluster) -> Figures:
    """Start a new cluster, and time it until it acknowledges a record."""
    began_s = time.perf_counter()
    cluster.start()
    producer = SteadyProducer(cluster, create_topic(AdminClient(cluster.client_settings), 1), {})
    return {"start of three nodes until the first acknowledgement, s": producer.acks[0].acked_s - began_s}


def measure_round(cluster: ProcessCluster, seconds: float, generator: Path | None) -> Figures:
    """Run each load for some seconds on a new topic, and delete the topics. generator: for the batched loads."""
    admin, figures, topics = AdminClient(cluster.client_settings), {}, []
    for name, size in SIZES.items():
        topics.append(create_topic(admin, PARTITIONS))
        if generator is None:
            produced = _produce(cluster, topics[-1], size, seconds, BATCHED)
        else:
            produced = run_load_generator(generator, cluster, topics[-1], "produce", round(seconds * 1000), size)
        figures[f"produce {name}, records/s"] = produced.records / produced.elapsed_s
        figures[f"produce {name}, {CPU}"] = produced.cpu_s_per_million
        # Reading millions of small records takes the client long, and the brokers almost no time.
        if size >= 1024:
            if generator is None:
                consumed = _consume(cluster, topics[-1], produced.records)
            else:
                consumed = run_load_generator(generator, cluster, topics[-1], "consume", produced.records)
            figures[f"consume {name}, {CPU}"] = consumed.cpu_s_per_million
    topics.append(create_topic(admin, 1))
    produced = _produce(cluster, topics[-1], 100, seconds, UNBATCHED)
    figures["produce 100 B unbatched, records/s"] = produced.records / produced.elapsed_s
    for durability, config in (("", {}), (" without fsync", {} if cluster.is_kafka else {"flush.policy": "os"})):
        topics.append(create_topic(admin, 1, config))
        producer = SteadyProducer(cluster, topics[-1], {})
        producer.send_for(seconds)
        producer.flush()
        for percent in (50, 99):
            name = f"acknowledgement at {STEADY_RATE} records/s{durability}, p{percent} ms"
            figures[name] = producer.latency_ms(percent)
    figures["memory of three nodes, MB"] = sum(map(resident_mb, cluster.pids))
    for deleted in admin.delete_topics(topics).values():
        deleted.result(TIMEOUT_S)
    return figures


def measure_failover(cluster: ProcessCluster) -> Figures:
    """Kill a partition's leader, and time the longest wait between two acknowledgements. Restarts the node."""
    admin, figures = AdminClient(cluster.client_settings), {}
    for client, settings in (("the client's defaults", CLIENT_DEFAULTS), ("short backoffs", RETRY_QUICKLY)):
        topic = create_topic(admin, 1)
        leader = admin.list_topics(topic, TIMEOUT_S).topics[topic].partitions[0].leader
        name = f"gap in acknowledgements after a kill of the leader, {client}, s"
        figures[name] = gap_after_kill(cluster, topic, leader, settings)
    return figures


def gap_after_kill(
    cluster: ProcessCluster, topic: str, node_id: int, settings: dict[str, Any] = RETRY_QUICKLY
) -> float:
    """Return the longest wait between two acknowledgements, in seconds, for a topic with one partition."""
    admin, producer = AdminClient(cluster.client_settings), SteadyProducer(cluster, topic, settings)
    producer.send_for(2)
    last_before_kill = len(producer.acks) - 1
    cluster.kill_node(node_id)
    producer.send_for(1)
    producer.flush()
    pairs = itertools.pairwise(producer.acks[last_before_kill:])
    gap_s = max(later.acked_s - earlier.acked_s for earlier, later in pairs)
    cluster.start_node(node_id)
    wait_until(lambda: is_in_sync(admin, topic, 1), f"node {node_id} is not in sync again")
    return gap_s


def _producer(cluster: ProcessCluster, settings: dict[str, Any]) -> Producer:
    return Producer({**cluster.client_settings, "acks": "all", "delivery.timeout.ms": TIMEOUT_S * 1000, **settings})


def _raise_error(error: KafkaError | None, _message: object) -> None:
    if error is not None:
        raise KafkaException(error)


def _produce(cluster: ProcessCluster, topic: str, size: int, seconds: float, settings: dict[str, Any]) -> Transfer:
    producer = _producer(cluster, {**settings, "on_delivery": _raise_error, "delivery.report.only.error": True})
    producer.list_topics(topic, TIMEOUT_S)
    value, records = os.urandom(size), 0
    began_s, began_cpu_s = time.perf_counter(), cpu_s(cluster.pids)
    while time.perf_counter() - began_s < seconds:
        try:
            for _ in range(500):
                producer.produce(topic, value)
                records += 1
            producer.poll(0)
        except BufferError:
            producer.poll(0.01)
    producer.flush()
    return Transfer(records, time.perf_counter() - began_s, cpu_s(cluster.pids) - began_cpu_s)


def _consume(cluster: ProcessCluster, topic: str, records: int) -> Transfer:
    # By default, librdkafka pauses for a second whenever its queue is full.
    settings = {"enable.auto.commit": False, "fetch.message.max.bytes": 10 << 20, "fetch.queue.backoff.ms": 10}
    consumer = Consumer({**cluster.client_settings, "group.id": topic, **settings})
    began_s, began_cpu_s, received = time.perf_counter(), cpu_s(cluster.pids), 0
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    while received < records:
        if time.perf_counter() - began_s > TIMEOUT_S:
            raise TimeoutError(f"only {received} of {records} records arrived")
        received += sum(not message.error() for message in consumer.consume(min(records - received, 10_000), 0.5))
    transfer = Transfer(received, time.perf_counter() - began_s, cpu_s(cluster.pids) - began_cpu_s)
    consumer.close()
    return transfer


def create_topic(admin: AdminClient, partitions: int, config: dict[str, str] | None = None) -> str:
    """Create a topic with a new name, and wait until its replicas are in sync."""
    topic = f"bench-{uuid.uuid4().hex[:8]}"
    try:
        admin.create_topics([NewTopic(topic, partitions, REPLICAS, config=config or {})])[topic].result(TIMEOUT_S)
    except KafkaException as error:
        # A busy broker may forward the request to the controller twice.
        if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
            raise
    wait_until(lambda: is_in_sync(admin, topic, partitions), f"{topic} has no leaders")
    return topic


def is_in_sync(admin: AdminClient, topic: str, partitions: int) -> bool:
    """Whether each partition has a leader and all replicas in sync."""
    try:
        # A request that names the topic would create it, on a node that does not know it yet.
        metadata = admin.list_topics(timeout=2).topics.get(topic)
    except KafkaException:
        return False
    states = metadata.partitions.values() if metadata else ()
    return sum(state.leader >= 0 and len(state.isrs) == REPLICAS for state in states) == partitions


def wait_until(condition: Callable[[], bool], failure: str) -> None:
    """Raise TimeoutError with the text `failure` if the condition stays false."""
    deadline_s = time.perf_counter() + TIMEOUT_S
    while not condition():
        if time.perf_counter() > deadline_s:
            raise TimeoutError(f"{failure} after {TIMEOUT_S:g} s")
        time.sleep(0.05)
