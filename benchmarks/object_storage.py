"""Measures backups, restores and tiered storage, with SeaweedFS on loopback: `python -m benchmarks.object_storage`.

It needs Go, `.ci/install seaweedfs`, an idle machine, and six times --gigabytes of free disk space. Each part prints
its method and a table. Ratios are taken within pairs of measurements, after one pair for warming up.
"""

import argparse
import inspect
import itertools
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple
from urllib.request import ProxyHandler, build_opener

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient

from benchmarks.clusters import TIMEOUT_S, ProcessCluster, ottla_cluster
from benchmarks.compare import SETTLE_S, progress, summary
from benchmarks.process_usage import cpu_s, peak_resident_mb, resident_mb
from benchmarks.seaweedfs import SeaweedFs, running_seaweedfs
from benchmarks.workloads import (
    CPU,
    PARTITIONS,
    REPLICAS,
    Figures,
    SteadyProducer,
    build_load_generator,
    create_topic,
    run_load_generator,
    wait_until,
)
from ottla.local.cluster import LocalCluster
from ottla.sync import Admin, Producer
from ottla.v1 import admin_pb2 as pb

NODE_IDS = range(1, REPLICAS + 1)
RECORD_BYTES = 10_000
NEVER_MS = 2**31 - 1
NO_FSYNC = {"flush.policy": "os"}
ONLY_REMOTE = {"remote.storage.enable": "true", "local.retention.ms": "1000"}


class Setup(NamedTuple):
    """What a part works with. Its folder is deleted afterwards."""

    folder: Path
    store: SeaweedFs
    generator: Path
    size_bytes: float
    seconds: float
    pairs: int


class Cluster(NamedTuple):
    """Three running nodes. url: of their store, or ""."""

    setup: Setup
    nodes: ProcessCluster
    local: LocalCluster
    admin: Admin
    url: str

    def configure(self, key: str, value: object) -> None:
        """Change a setting of all nodes."""
        self.admin.alter_configs(pb.ConfigResource(type=pb.RESOURCE_TYPE_BROKER), set_={key: str(value)})

    def fill(self, topic: str, size_bytes: float) -> int:
        """Write to all partitions, and return the number of records."""
        arguments = "fill", int(size_bytes / RECORD_BYTES), RECORD_BYTES
        return run_load_generator(self.setup.generator, self.nodes, topic, *arguments).records

    def upload_all(self) -> None:
        """Wait until the store, if there is one, has all records."""
        if self.url:
            self.admin.create_restore_point(TIMEOUT_S)

    def local_bytes(self, topic: str, node_id: int) -> int:
        """Return the size of a topic on a node's disk."""
        return sum(replica.size_bytes for replica in self.admin.log_dir(node_id, [topic]).replicas)

    def wait_until_remote(self, topic: str) -> None:
        """Wait until no disk has a record of a topic with ONLY_REMOTE."""
        self.upload_all()
        wait_until(lambda: not any(self.local_bytes(topic, node) for node in NODE_IDS), f"{topic} is still local")

    def is_in_sync(self, node_id: int) -> bool:
        """Whether a node has caught up since its start."""
        try:
            with build_opener(ProxyHandler({})).open(f"http://{self.local.node(node_id).http}/startupz"):
                return True
        except OSError:
            return False


@contextmanager
def running_cluster(setup: Setup, *, has_store: bool = True) -> Iterator[Cluster]:
    """Run a new cluster, which writes restore points only on request."""
    folder = Path(tempfile.mkdtemp(dir=setup.folder))
    with closing(ottla_cluster(folder, REPLICAS)) as nodes:
        nodes.start()
        local = LocalCluster(folder)
        with Admin(local.bootstrap) as admin:
            cluster = Cluster(setup, nodes, local, admin, f"{setup.store.url}/{folder.name}" if has_store else "")
            if has_store:
                cluster.configure("backup.interval.ms", NEVER_MS)
                cluster.configure("remote.storage.url", cluster.url)
                wait_until(lambda: admin.backup_status().restore_point_ms > 0, "there is no restore point")
            yield cluster


def compared(setup: Setup, sides: Mapping[str, Callable[[], Figures]]) -> str:
    """Measure two sides in turn, and return a table with the ratio of the second to the first."""
    os.sync()
    pairs = [[measure() for measure in sides.values()] for _ in range(setup.pairs + 1)][1:]
    lines = [f"| | {' | '.join(sides)} | ratio |", "| --- | --- | --- | --- |"]
    for name in pairs[0][0]:
        columns = [[pair[side][name] for pair in pairs] for side in (0, 1)]
        ratios = [second / first for first, second in zip(*columns, strict=True) if first]
        lines.append(f"| {name} | {' | '.join(map(summary, [*columns, ratios]))} |")
    return "\n".join(lines)


def _off_and_on(setup: Setup, measure: Callable[[Cluster], Figures]) -> str:
    with running_cluster(setup, has_store=False) as off, running_cluster(setup) as on:
        return compared(setup, {"backup off": partial(measure, off), "backup on": partial(measure, on)})


def measure_produce(setup: Setup) -> str:
    """Producing at full speed.

    franz-go sends records of 1 KB to six partitions with three replicas. The nodes' processor time counts until all
    records are uploaded and a restore point has them.
    """

    def produce(cluster: Cluster) -> Figures:
        topic = create_topic(AdminClient(cluster.nodes.client_settings), PARTITIONS)
        began_cpu_s = cpu_s(cluster.nodes.pids)
        sent = run_load_generator(setup.generator, cluster.nodes, topic, "produce", round(setup.seconds * 400), 1024)
        cluster.upload_all()
        sent = sent._replace(broker_cpu_s=cpu_s(cluster.nodes.pids) - began_cpu_s)
        cluster.admin.delete_topic(topic)
        time.sleep(SETTLE_S)
        os.sync()
        return {CPU: sent.cpu_s_per_million, "records/s": sent.records / sent.elapsed_s}

    return _off_and_on(setup, produce)


def measure_latency(setup: Setup) -> str:
    """Acknowledgements at a steady rate.

    librdkafka sends 200 records of 10 KB per second to one partition, which fills an object in four seconds. Each
    measurement also has a restore point, although by default there is only one in five minutes.
    """

    def send(cluster: Cluster) -> Figures:
        topic = create_topic(AdminClient(cluster.nodes.client_settings), 1)
        producer = SteadyProducer(cluster.nodes, topic, {}, RECORD_BYTES)
        cluster.upload_all()
        before = cluster.admin.backup_status()
        cluster.configure("backup.interval.ms", round(setup.seconds * 600))
        producer.send_for(setup.seconds)
        producer.flush()
        while (after := cluster.admin.backup_status()).restore_point_ms == before.restore_point_ms and cluster.url:
            assert not after.problems, after.problems
            producer.send_for(1)
            producer.flush()
        cluster.configure("backup.interval.ms", NEVER_MS)
        cluster.upload_all()
        os.sync()
        latencies = {f"p{percent} ms": producer.latency_ms(percent) for percent in (50, 99)}
        return latencies | {"uploaded meanwhile, MB": (after.remote_bytes - before.remote_bytes) / 1e6}

    return _off_and_on(setup, send)


def measure_read(setup: Setup) -> str:
    """Reading remote records.

    One franz-go consumer reads a whole topic with one replica and records of 10 KB. The local records are in the page
    cache. The cache for remote records has its default size.
    """
    records: dict[str, int] = {}

    def read(tier: str) -> Figures:
        figures = {}
        for name, partitions in (("one partition", 1), ("six partitions", PARTITIONS)):
            topic = f"{tier}-{partitions}"
            consumed = run_load_generator(setup.generator, cluster.nodes, topic, "consume", records[topic])
            figures[f"{name}, MB/s"] = consumed.records * RECORD_BYTES / 1e6 / consumed.elapsed_s
        return figures

    with running_cluster(setup) as cluster:
        for partitions in (1, PARTITIONS):
            for topic, configs in ((f"local-{partitions}", {}), (f"remote-{partitions}", ONLY_REMOTE)):
                cluster.admin.create_topic(topic, partitions=partitions, replication_factor=1, configs=configs)
                records[topic] = cluster.fill(topic, setup.size_bytes / 10)
            cluster.wait_until_remote(f"remote-{partitions}")
        # Otherwise the cache would reuse the memory that the uploads have left.
        cluster.nodes.close()
        cluster.nodes.start()
        cluster.upload_all()
        read("local")
        before_mb = {pid: resident_mb(pid) for pid in cluster.nodes.pids}
        table = compared(setup, {tier: partial(read, tier) for tier in ("local", "remote")})
        growth_mb = max(peak_resident_mb(pid) - resident for pid, resident in before_mb.items())
    return (
        f"{table}\n\nEach topic has {setup.size_bytes / 1e7:,.0f} MB. With the cache and all buffers, the memory of a "
        f"node has grown by at most {growth_mb:.0f} MB."
    )


def measure_read_back(setup: Setup) -> str:
    """Reading back before the disks are freed.

    franz-go sends records of 10 KB to six partitions with three replicas. The nodes' processor time counts until a
    restore point has all records, and for the tiered topic until its objects were read back and no disk has a record.
    """

    def upload(configs: dict[str, str]) -> Figures:
        topic, began_cpu_s = f"topic-{next(numbers)}", cpu_s(cluster.nodes.pids)
        cluster.admin.create_topic(topic, partitions=PARTITIONS, replication_factor=REPLICAS, configs=configs)
        size_gb = cluster.fill(topic, setup.size_bytes / 10) * RECORD_BYTES / 1e9
        cluster.upload_all()
        if configs:
            cluster.wait_until_remote(topic)
        used_cpu_s = cpu_s(cluster.nodes.pids) - began_cpu_s
        cluster.admin.delete_topic(topic)
        time.sleep(SETTLE_S)
        return {"broker CPU s per GB": used_cpu_s / size_gb}

    numbers = itertools.count()
    with running_cluster(setup) as cluster:
        table = compared(setup, {"backed up": partial(upload, {}), "tiered": partial(upload, ONLY_REMOTE)})
    return f"{table}\n\nEach tiered byte is downloaded once for this, with one request per MiB."


def measure_restore(setup: Setup) -> str:
    """Restoring a cluster.

    The backup has 1,000 partitions with three replicas. The times count from the request to three empty nodes, which
    meanwhile copy the records to their own store (`--keep-in-store`). The steps follow each other.
    """
    topics = dict.fromkeys((f"topic-{number}" for number in range(10)), 100)
    with running_cluster(setup) as source:
        for topic, partitions in topics.items():
            source.admin.create_topic(topic, partitions=partitions, replication_factor=REPLICAS, configs=NO_FSYNC)
            source.fill(topic, setup.size_bytes / len(topics))
            source.admin.alter_topic_configs(topic, unset=list(NO_FSYNC))
            source.upload_all()
    shutil.rmtree(source.nodes.folder)
    os.sync()
    progress("the backup is written")
    with running_cluster(setup) as cluster:
        began_s = time.perf_counter()
        size_bytes = cluster.admin.restore(source.url, keep_in_store=True).restore_point.size_bytes
        ends_s = {"the topics exist": time.perf_counter()}
        _write_to_all(cluster, topics)
        ends_s["every partition has acknowledged a new record"] = time.perf_counter()
        _read_offset_zero(cluster, dict.fromkeys(topics, 1))
        ends_s["a consumer has an old record of every topic"] = time.perf_counter()
        _read_offset_zero(cluster, topics)
        ends_s["a consumer has an old record of every partition"] = time.perf_counter()
    rows = (f"| {step} | {end_s - began_s:.1f} |" for step, end_s in ends_s.items())
    return "\n".join([f"| restore of {size_bytes / 1e9:.1f} GB, until | s |", "| --- | --- |", *rows])


def _write_to_all(cluster: Cluster, topics: Mapping[str, int]) -> None:
    with Producer(cluster.local.bootstrap) as producer:
        sent = [producer.send(topic, b"new", partition=index) for topic in topics for index in range(topics[topic])]
        for delivery in sent:
            delivery.result()


def _read_offset_zero(cluster: Cluster, topics: Mapping[str, int]) -> None:
    settings = {"group.id": "bench", "enable.auto.commit": False, "max.partition.fetch.bytes": 1 << 20}
    unread = {(topic, index) for topic in topics for index in range(topics[topic])}
    with closing(Consumer({**cluster.nodes.client_settings, **settings})) as consumer:
        consumer.assign([TopicPartition(topic, index, 0) for topic, index in sorted(unread)])
        while unread:
            message = consumer.poll(TIMEOUT_S)
            if message is None or message.error():
                raise RuntimeError(f"{len(unread)} partitions are unread: {message and message.error()}")
            partition = message.topic() or "", message.partition() or 0
            unread.discard(partition)
            consumer.pause([TopicPartition(*partition)])


def measure_replace(setup: Setup) -> str:
    """Replacing a node.

    A node starts with an empty disk, and copies six partitions. The cluster without remote records has no store.
    """

    def replace_node(cluster: Cluster) -> Figures:
        node_id = cluster.admin.describe_quorum().leader_id % REPLICAS + 1
        cluster.nodes.kill_node(node_id)
        time.sleep(SETTLE_S)
        shutil.rmtree(cluster.nodes.folder / f"node{node_id}")
        os.sync()
        began_s = time.perf_counter()
        cluster.nodes.start_node(node_id)
        wait_until(partial(cluster.is_in_sync, node_id), f"node {node_id} is not in sync")
        elapsed_s, copied_mb = time.perf_counter() - began_s, cluster.local_bytes("history", node_id) / 1e6
        quorum = cluster.admin.describe_quorum
        wait_until(lambda: sum(node.voter for node in quorum().replicas) == REPLICAS, f"node {node_id} has no vote")
        return {"from its start until it is in sync, s": elapsed_s, "copied, MB": copied_mb}

    with running_cluster(setup, has_store=False) as plain, running_cluster(setup) as tiered:
        # One replica is enough while the remote part is written.
        tiered.admin.create_topic("history", partitions=PARTITIONS, replication_factor=1, configs=ONLY_REMOTE)
        for _ in range(10):
            tiered.fill("history", setup.size_bytes / 10)
        tiered.wait_until_remote("history")
        progress("the remote records are written")
        remote_gb = tiered.admin.backup_status().remote_bytes / 1e9
        tiered.admin.alter_topic_configs("history", set_={"local.retention.ms": "3600000"})
        replicas = [[(index + place) % REPLICAS + 1 for place in range(REPLICAS)] for index in range(PARTITIONS)]
        tiered.admin.reassign_many({("history", index): nodes for index, nodes in enumerate(replicas)})
        wait_until(lambda: not tiered.admin.reassignments(), "the new replicas are not in sync")
        plain.admin.create_topic("history", assignments=replicas)
        sides = {"no remote records": plain, f"{remote_gb:.1f} GB remote": tiered}
        for cluster in sides.values():
            cluster.fill("history", setup.size_bytes / 50)
            cluster.upload_all()
        return compared(setup, {name: partial(replace_node, cluster) for name, cluster in sides.items()})


def measure_idle(setup: Setup) -> str:
    """Requests for idle partitions.

    The partitions are tiered, and each has an uploaded record. SeaweedFS counts the requests.
    """
    lines = [f"| partitions | requests in {setup.seconds:g} s | requests for a restore point |", "| --- | --- | --- |"]
    for partitions in (10, 1000):
        with running_cluster(setup) as cluster:
            cluster.admin.create_topic("idle", partitions=partitions, configs={"remote.storage.enable": "true"})
            _write_to_all(cluster, {"idle": partitions})
            cluster.upload_all()
            time.sleep(SETTLE_S)
            at_start = setup.store.count_requests()
            time.sleep(setup.seconds)
            after_pause = setup.store.count_requests()
            cluster.upload_all()
            time.sleep(SETTLE_S)
            lines.append(
                f"| {partitions:,} | {after_pause - at_start} | {setup.store.count_requests() - after_pause} |"
            )
    return "\n".join(lines)


PARTS = {
    "produce": measure_produce,
    "latency": measure_latency,
    "read": measure_read,
    "read-back": measure_read_back,
    "restore": measure_restore,
    "replace": measure_replace,
    "idle": measure_idle,
}


def main() -> None:
    """Measure the chosen parts."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; by default all")
    parser.add_argument("--gigabytes", type=float, default=5, help="for restore and replace; read uses tenths of it")
    parser.add_argument("--seconds", type=float, default=10, help="for latency and idle; produce takes 40 %% of it")
    parser.add_argument("--pairs", type=int, default=3, help="measurements of each ratio")
    options = parser.parse_args()
    if unknown := set(options.parts) - PARTS.keys():
        parser.error(f"there is no part {', '.join(sorted(unknown))}: use {', '.join(PARTS)}")
    if options.pairs < 1 or options.seconds < 5 or options.gigabytes < 0.2:
        parser.error("--pairs must be at least 1, --seconds at least 5, and --gigabytes at least 0.2")
    if shutil.disk_usage(tempfile.gettempdir()).free < 6e9 * options.gigabytes:
        parser.error(f"{tempfile.gettempdir()} needs {6 * options.gigabytes:g} GB: set TMPDIR, or lower --gigabytes")
    with tempfile.TemporaryDirectory(prefix="ottla-object-storage-") as root, running_seaweedfs() as store:
        os.environ.update(store.environment, OTTLA_LOG_RETENTION_CHECK_INTERVAL_MS="2000")
        generator = build_load_generator(Path(root))
        for name in options.parts or PARTS:
            progress(name)
            with tempfile.TemporaryDirectory(dir=root) as folder:
                setup = Setup(Path(folder), store, generator, options.gigabytes * 1e9, options.seconds, options.pairs)
                results = PARTS[name](setup)
            print(f"{inspect.getdoc(PARTS[name])}\n\n{results}\n", flush=True)


if __name__ == "__main__":
    main()
