"""Measures `ottla server --nodes`: `python -m benchmarks.nodes`. It needs root, an idle machine and two minutes.

Each node gets 15 % of a core, so that two cores can stand in for many. The batches are small, so that the nodes limit
the rate before the client or the disk does. "quota used" shows whether that was so.
"""

import argparse
import os
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from benchmarks.clusters import TIMEOUT_S, ProcessCluster
from benchmarks.process_usage import cpu_s
from benchmarks.workloads import REPLICAS, create_topic, gap_after_kill, is_in_sync, wait_until
from ottla.cluster.settings.node_config import NodeConfig
from ottla.common.node_ids import host_node_ids
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port

CORE_SHARE, PERIOD_US = 0.15, 10_000
CGROUPS = Path("/sys/fs/cgroup")
SLOW_MOTION = {"broker.session.timeout.ms": "9000", "controller.quorum.election.timeout.ms": "4000"}
TOPIC = "load"
BATCH_RECORDS, QUEUED_PER_NODE = 4, 2000
NODES_OF_KILLED_HOST = 3


@contextmanager
def running_hosts(hosts: int, nodes: int, settings: dict[str, str]) -> Iterator[tuple[ProcessCluster, list[int]]]:
    """Yield a cluster whose processes are the hosts' parents, and the process ids of its nodes."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        folder, base_port = Path(name), free_base_port(NodeConfig().node_port_step * nodes, random.Random())
        local = LocalCluster.init(folder, nodes=hosts, base_port=base_port, settings=settings)
        server = sys.executable, "-m", "ottla", "server", "--nodes", str(nodes), "--config"
        commands = {host.node_id: [*server, str(host.config)] for host in local.nodes}
        bootstrap = {"bootstrap.servers": ",".join(host.kafka for host in local.nodes)}
        with closing(ProcessCluster(folder, commands, bootstrap, None)) as cluster:
            for first_id in commands:
                cluster.start_node(first_id)
            _wait_for_nodes(cluster, hosts * nodes)
            yield cluster, [int(lock.read_text()) for lock in folder.rglob(".lock")]


def _wait_for_nodes(cluster: ProcessCluster, count: int) -> None:
    admin = AdminClient(cluster.client_settings)

    def all_serve() -> bool:
        with suppress(KafkaException):
            return len(admin.list_topics(timeout=1).brokers) == count
        return False

    wait_until(all_serve, f"the cluster does not have {count} nodes")


@contextmanager
def cpu_quota(pid: int) -> Iterator[None]:
    """Limit a process to CORE_SHARE, with either version of control groups."""
    is_v2 = (CGROUPS / "cgroup.controllers").exists()
    group = (CGROUPS if is_v2 else CGROUPS / "cpu") / f"ottla-bench-{pid}"
    quota_us = round(CORE_SHARE * PERIOD_US)
    group.mkdir()
    try:
        if is_v2:
            (group / "cpu.max").write_text(f"{quota_us} {PERIOD_US}")
        else:
            (group / "cpu.cfs_period_us").write_text(str(PERIOD_US))
            (group / "cpu.cfs_quota_us").write_text(str(quota_us))
        (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        with suppress(ProcessLookupError):
            (group.parent / "cgroup.procs").write_text(str(pid))
        group.rmdir()


def _produce(producer: Producer, partitions: int, seconds: float) -> int:
    """Keep the producer's queue full. Returns how many records were acknowledged meanwhile."""
    value, records, end_s = os.urandom(1024), len(producer), time.perf_counter() + seconds
    while time.perf_counter() < end_s:
        with suppress(BufferError):
            for _ in range(QUEUED_PER_NODE * partitions):
                producer.produce(TOPIC, value, partition=records // BATCH_RECORDS % partitions)
                records += 1
        producer.poll(0.02)
    return records - len(producer)


def _raise_error(error: KafkaError, _message: object) -> None:
    raise KafkaException(error)


def print_throughput(counts: Sequence[int], seconds: float) -> None:
    """Print a row for each number of nodes on one host, with one partition per node and one replica."""
    print("| nodes | records of 1 KB per s | relative, per node | CPU s per million | quota used | client's cores |")
    print("| --- " * 6 + "|")
    rates_per_node = []
    for nodes in counts:
        with running_hosts(1, nodes, SLOW_MOTION) as (cluster, pids), ExitStack() as quotas:
            admin = AdminClient(cluster.client_settings)
            admin.create_topics([NewTopic(TOPIC, nodes, 1)])[TOPIC].result(TIMEOUT_S)
            queue = {"batch.num.messages": BATCH_RECORDS, "queue.buffering.max.messages": QUEUED_PER_NODE * nodes}
            errors = {"on_delivery": _raise_error, "delivery.report.only.error": True}
            producer = Producer({**cluster.client_settings, "acks": "all", **queue, **errors})
            for pid in pids:
                quotas.enter_context(cpu_quota(pid))
            _produce(producer, nodes, 3)
            began_s, began_cpu_s, began_client_s = time.perf_counter(), cpu_s(pids), time.process_time()
            records = _produce(producer, nodes, seconds)
            elapsed_s, used_s = time.perf_counter() - began_s, cpu_s(pids) - began_cpu_s
            client_cores = (time.process_time() - began_client_s) / elapsed_s
            producer.flush()
        rates_per_node.append(records / elapsed_s / nodes)
        print(
            f"| {nodes} | {records / elapsed_s:,.0f} | {rates_per_node[-1] / rates_per_node[0]:.2f} "
            f"| {used_s / records * 1e6:.1f} | {used_s / elapsed_s / nodes / CORE_SHARE:.0%} | {client_cores:.2f} |",
            flush=True,
        )


def measure_gap(cluster: ProcessCluster, first_id: int) -> float:
    """Kill all nodes of a host at once, and return the gap of a partition that one of them leads. Restarts the host."""
    admin, node_ids = AdminClient(cluster.client_settings), host_node_ids(first_id, NODES_OF_KILLED_HOST)
    topic = f"gap-{time.time_ns()}"
    replicas = [node_ids[-1], *(other for other in range(1, REPLICAS + 1) if other != first_id)]
    admin.create_topics([NewTopic(topic, 1, replica_assignment=[replicas])])[topic].result(TIMEOUT_S)
    wait_until(lambda: is_in_sync(admin, topic, 1), f"{topic} has no leader")
    # The kernel kills the nodes with their parent.
    gap_s = gap_after_kill(cluster, topic, first_id)
    _wait_for_nodes(cluster, REPLICAS * NODES_OF_KILLED_HOST)
    return gap_s


def main() -> None:
    """Print the throughput and the gaps."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, nargs="*", default=[1, 2, 4, 8], help="the numbers of nodes to compare")
    parser.add_argument("--seconds", type=float, default=10, help="the duration of each load")
    parser.add_argument("--kills", type=int, default=6, help="how many hosts are killed, each in turn")
    options = parser.parse_args()
    if options.nodes and not os.access(CGROUPS, os.W_OK):
        parser.error(f"the quotas need the right to write to {CGROUPS}: run this as root")
    print_throughput(options.nodes, options.seconds)
    if options.kills:
        with running_hosts(REPLICAS, NODES_OF_KILLED_HOST, {}) as (cluster, _):
            # Every node has leaderships to lose.
            create_topic(AdminClient(cluster.client_settings), REPLICAS * NODES_OF_KILLED_HOST)
            gaps_s = [measure_gap(cluster, kill % REPLICAS + 1) for kill in range(options.kills)]
        print(
            f"\nGap after a kill of one of {REPLICAS} hosts with {NODES_OF_KILLED_HOST} nodes each, without quotas: "
            f"median {statistics.median(gaps_s):.3f} s, of {', '.join(f'{gap_s:.3f}' for gap_s in gaps_s)}"
        )


if __name__ == "__main__":
    main()
