"""Compares the share groups of Ottla and of a warmed-up Apache Kafka: `python -m benchmarks.share_groups`.

It needs Java 25, Maven, Go, an idle machine, and several minutes on two cores. In each measurement, the 16 franz-go
members of a new group accept the records of 1 KB that wait in a topic with three partitions and three replicas.
"""

import argparse
import subprocess
import tempfile
import time
import uuid
from contextlib import ExitStack, closing
from pathlib import Path

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType  # type: ignore[attr-defined]

from benchmarks.clusters import TIMEOUT_S, ProcessCluster, download_kafka, kafka_cluster, ottla_cluster
from benchmarks.compare import SETTLE_S, Results, print_results, progress
from benchmarks.process_usage import cpu_s
from benchmarks.workloads import (
    CPU,
    REPLICAS,
    Figures,
    Transfer,
    build_load_generator,
    create_topic,
    run_load_generator,
)

CONSUMERS, PARTITIONS = 16, 3
RECORDS_PER_FETCH = 500
"""The default of all clients."""


class Backlog:
    """A topic full of records, which any number of groups can accept in turn."""

    def __init__(self, generator: Path, cluster: ProcessCluster, records: int) -> None:
        self._generator = generator
        self._cluster = cluster
        self._admin = AdminClient(cluster.client_settings)
        self._topic = create_topic(self._admin, PARTITIONS)
        self._records = run_load_generator(generator, cluster, self._topic, "fill", records, 1024).records

    def measure(self, seconds: float) -> Figures:
        """Let a new group accept records for this long, or until none is left."""
        accepted = self._accept(self._new_group(), seconds)
        return {"records accepted per second": accepted.records / accepted.elapsed_s, CPU: accepted.cpu_s_per_million}

    def _new_group(self) -> str:
        group = ConfigResource(ResourceType.GROUP, f"bench-{uuid.uuid4().hex[:8]}")
        earliest = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
        group.add_incremental_config(earliest)
        self._admin.incremental_alter_configs([group])[group].result(TIMEOUT_S)
        # This also gives Kafka's brokers the time to learn the setting.
        time.sleep(SETTLE_S)
        return str(group.name)

    def _accept(self, group: str, seconds: float) -> Transfer:
        load = "share", round(seconds * 1000), self._records, group, CONSUMERS, RECORDS_PER_FETCH
        command = [str(self._generator), self._cluster.addresses, self._topic, *map(str, load)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            process.stdout.readline()
            began_s, began_cpu_s = time.perf_counter(), cpu_s(self._cluster.pids)
            records = process.stdout.readline()
            if not records:
                raise RuntimeError("the load generator has failed; its error is above")
            return Transfer(int(records), time.perf_counter() - began_s, cpu_s(self._cluster.pids) - began_cpu_s)


def measure(folder: Path, *, with_kafka: bool, warm_up_s: float, pairs: int, seconds: float, records: int) -> Results:
    """Warm up each broker, and then measure them in turn."""
    generator, results = build_load_generator(folder), Results([], [], [])
    brokers = [("Ottla", ottla_cluster(folder / "ottla", REPLICAS), 0.0, results.ottla)]
    if with_kafka:
        kafka = kafka_cluster(download_kafka(folder / "jars"), folder / "kafka", REPLICAS)
        brokers.append(("Kafka", kafka, warm_up_s, results.kafka))
    with ExitStack() as running:
        backlogs = {}
        for name, cluster, duration_s, rounds in brokers:
            running.enter_context(closing(cluster)).start()
            backlog = Backlog(generator, cluster, records)
            backlogs[backlog] = rounds
            end_s = time.perf_counter() + duration_s
            while True:
                figures = backlog.measure(seconds)
                progress(f"{name}'s warm-up round: {[round(figure, 1) for figure in figures.values()]}")
                if time.perf_counter() > end_s:
                    break
        for pair in range(pairs):
            progress(f"pair {pair + 1} of {pairs}")
            for backlog, rounds in backlogs.items():
                rounds.append(backlog.measure(seconds))
    return results


def main() -> None:
    """Measure, and print a table with the median and the range of each figure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ottla-only", action="store_true", help="do not start Apache Kafka")
    parser.add_argument("--warm-up", type=float, default=150, metavar="SECONDS", help="Kafka's discarded load")
    parser.add_argument("--pairs", type=int, default=3, help="measurements of each broker")
    parser.add_argument("--seconds", type=float, default=10, help="the longest duration of a measurement")
    parser.add_argument("--records", type=int, default=1_000_000, help="the backlog; each broker stores it three times")
    options = parser.parse_args()
    if options.pairs < 1 or options.seconds < 0.5:
        parser.error("--pairs must be at least 1, and --seconds at least 0.5")
    with tempfile.TemporaryDirectory(prefix="ottla-share-groups-") as folder:
        results = measure(
            Path(folder),
            with_kafka=not options.ottla_only,
            warm_up_s=options.warm_up,
            pairs=options.pairs,
            seconds=options.seconds,
            records=options.records,
        )
    print_results(results)


if __name__ == "__main__":
    main()
