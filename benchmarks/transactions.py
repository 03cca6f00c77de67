"""Compares the transactions of Ottla and of a warmed-up Apache Kafka: `python -m benchmarks.transactions`.

It needs Java 25, Maven, an idle machine, and several minutes on two cores. All records have 1 KB and three
replicas. The Java client uses the protocol of KIP-890, and librdkafka the classic one.
"""

import argparse
import itertools
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from benchmarks.clusters import TIMEOUT_S, ProcessCluster, download_kafka, kafka_cluster, ottla_cluster
from benchmarks.compare import SETTLE_S, Results, print_results, progress
from benchmarks.workloads import BATCHED, REPLICAS, RETRY_QUICKLY, Figures, create_topic, is_in_sync, wait_until
from ottla.cluster.coordination.placement import partition_for
from ottla.kraft.metadata.topic_names import TRANSACTIONS_TOPIC

RECORDS, PARTITIONS = 100, 10
RATE = f"transactions of {RECORDS} records per second"
LINES_PER_S = 400
"""The word count gets this many lines of 128 words for each second of `--seconds`."""


class Commit(NamedTuple):
    """When a transaction began, when its records were acknowledged, and when its commit returned."""

    began_s: float
    flushed_s: float
    committed_s: float


class JavaClient:
    """The process of Transactions.java. The caller must close it."""

    def __init__(self, java: Sequence[str], folder: Path) -> None:
        source = Path(__file__).with_name("Transactions.java")
        command = [*java, "-Xmx1g", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", str(source), str(folder)]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def close(self) -> None:
        """Kill the process."""
        self._process.kill()
        self._process.communicate()

    def run(self, command: str, cluster: ProcessCluster, *arguments: object) -> Iterator[list[float]]:
        """Yield the numbers of each line of a command's output."""
        print(command, cluster.client_settings["bootstrap.servers"], *arguments, file=self._process.stdin, flush=True)
        for line in self._process.stdout or ():
            if not line.strip():
                return
            yield [float(word) for word in line.split()]
        raise RuntimeError(f"the Java client has ended during `{command}`; its error is above")

    def transact(
        self, cluster: ProcessCluster, topic: str, seconds: float, *, producers: int = 1, interval_ms: int = 0
    ) -> Iterator[Commit]:
        """Commit at full speed, or one record per partition in each interval. The first id is `TOPIC-0`."""
        load = producers, PARTITIONS if interval_ms else RECORDS, interval_ms, int(seconds * 1000)
        return itertools.starmap(Commit, self.run("transact", cluster, topic, *load))


def measure_rates(client: JavaClient, cluster: ProcessCluster, seconds: float) -> Figures:
    """Run each load at full speed, and delete its topics."""
    admin, figures = AdminClient(cluster.client_settings), {}
    topic = create_topic(admin, REPLICAS)
    for name, producers in (("one Java producer", 1), ("eight Java producers", 8)):
        commits = client.transact(cluster, topic, seconds, producers=producers)
        mean_s = statistics.mean(commit.committed_s - commit.began_s for commit in commits)
        figures[f"{RATE}, {name}"] = producers / mean_s
    figures[f"{RATE}, one librdkafka producer"] = _librdkafka_rate(cluster, topic, seconds)
    source, sink = create_topic(admin, REPLICAS), create_topic(admin, 1)
    ((words_per_s,),) = client.run("count", cluster, source, sink, int(seconds * LINES_PER_S))
    topics = [name for name in admin.list_topics(timeout=TIMEOUT_S).topics if not name.startswith("__")]
    for deleted in admin.delete_topics(topics).values():
        deleted.result(TIMEOUT_S)
    return figures | {"Streams word count with exactly-once, words/s": words_per_s}


def _librdkafka_rate(cluster: ProcessCluster, topic: str, seconds: float) -> float:
    producer = Producer({**cluster.client_settings, **BATCHED, **RETRY_QUICKLY, "transactional.id": topic})
    producer.init_transactions(TIMEOUT_S)
    producer.list_topics(topic, TIMEOUT_S)
    commits_s: list[float] = []
    while not commits_s or commits_s[-1] - commits_s[0] < seconds:
        producer.begin_transaction()
        for number in range(RECORDS):
            producer.produce(topic, bytes(1024), partition=number % REPLICAS)
        producer.commit_transaction(TIMEOUT_S)
        commits_s.append(time.perf_counter())
    return (len(commits_s) - 1) / (commits_s[-1] - commits_s[0])


def measure_latency(client: JavaClient, cluster: ProcessCluster, seconds: float) -> Figures:
    """Time the commit alone, and the whole transaction from its first record on."""
    topic = create_topic(AdminClient(cluster.client_settings), PARTITIONS)
    commits = list(client.transact(cluster, topic, seconds, interval_ms=100))
    durations_s = {
        "commit": [commit.committed_s - commit.flushed_s for commit in commits],
        "records and commit": [commit.committed_s - commit.began_s for commit in commits],
    }
    return {
        f"{name} at 10 transactions/s on {PARTITIONS} partitions, p{percent} ms": (
            statistics.quantiles(durations, n=100, method="inclusive")[percent - 1] * 1000
        )
        for name, durations in durations_s.items()
        for percent in (50, 99)
    }


def measure_failover(client: JavaClient, cluster: ProcessCluster) -> Figures:
    """Kill the transaction coordinator, and time the longest wait between two commits. Restarts the node."""
    admin = AdminClient(cluster.client_settings)
    topic = create_topic(admin, PARTITIONS)
    commits = client.transact(cluster, topic, 3, interval_ms=20)
    first = next(commits)
    partitions = admin.list_topics(TRANSACTIONS_TOPIC, TIMEOUT_S).topics[TRANSACTIONS_TOPIC].partitions
    coordinator = partitions[partition_for(f"{topic}-0", len(partitions))].leader
    last_before_kill = next(commit for commit in commits if commit.committed_s > first.committed_s + 1)
    cluster.kill_node(coordinator)
    pairs = itertools.pairwise([last_before_kill, *commits])
    gap_s = max(later.committed_s - earlier.committed_s for earlier, later in pairs)
    cluster.start_node(coordinator)
    wait_until(lambda: is_in_sync(admin, TRANSACTIONS_TOPIC, len(partitions)), f"node {coordinator} is not in sync")
    return {"gap in commits after a kill of the coordinator, s": gap_s}


def measure(folder: Path, *, with_kafka: bool, warm_up_s: float, pairs: int, seconds: float) -> Results:
    """Measure the loads in turn, and failover last, because a restarted JVM is no longer warm."""
    java = download_kafka(folder / "jars")
    results = Results([], [], [])
    with ExitStack() as running:
        client = running.enter_context(closing(JavaClient(java, folder / "state")))
        clusters = {ottla_cluster(folder / "ottla", REPLICAS): results.ottla}
        if with_kafka:
            clusters[kafka_cluster(java, folder / "kafka", REPLICAS)] = results.kafka
        for cluster, (name, duration_s) in zip(clusters, (("Ottla", 0), ("Kafka", warm_up_s)), strict=False):
            running.enter_context(closing(cluster)).start()
            end_s = time.perf_counter() + duration_s
            while True:
                rates = measure_rates(client, cluster, seconds).values()
                progress(f"{name}'s rates in a warm-up round: {[round(rate) for rate in rates]}")
                if time.perf_counter() > end_s:
                    break
        for pair in range(pairs):
            progress(f"pair {pair + 1} of {pairs}")
            for cluster, rounds in clusters.items():
                time.sleep(SETTLE_S)
                rounds.append(measure_latency(client, cluster, 4 * seconds) | measure_rates(client, cluster, seconds))
        progress("failovers")
        for cluster, rounds in clusters.items():
            for figures in rounds:
                figures |= measure_failover(client, cluster)
    return results


def main() -> None:
    """Measure, and print a table with the median and the range of each figure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ottla-only", action="store_true", help="do not start Apache Kafka")
    parser.add_argument("--warm-up", type=float, default=110, metavar="SECONDS", help="Kafka's discarded load")
    parser.add_argument("--pairs", type=int, default=3, help="measurements of each figure and broker")
    parser.add_argument("--seconds", type=float, default=2.5, help="of each load; latency takes four times as long")
    options = parser.parse_args()
    if options.pairs < 1 or options.seconds < 0.5:
        parser.error("--pairs must be at least 1, and --seconds at least 0.5")
    with tempfile.TemporaryDirectory(prefix="ottla-transactions-") as folder:
        results = measure(
            Path(folder),
            with_kafka=not options.ottla_only,
            warm_up_s=options.warm_up,
            pairs=options.pairs,
            seconds=options.seconds,
        )
    print_results(results)


if __name__ == "__main__":
    main()
