"""Measures many small requests: `python -m benchmarks.publish`. It needs Go, an idle machine and four minutes.

Each load gets new clusters of three nodes, which are measured in turn. etcd and NATS JetStream take part if `etcd` and
`nats-server` are on the PATH. etcd gets a `Put` for each record, and NATS has one stream with `sync_interval: always`,
so that it fsyncs, too. The callers share one connection to each node; one stream or a batching publisher uses one node.

`Get` reads random keys with values of 100 bytes, and is compared with a linearizable `Range` of etcd.
"""

import argparse
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from functools import cache, partial
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka.admin import AdminClient

from benchmarks.against import ROOT, Version, other_version
from benchmarks.clusters import ProcessCluster, download_kafka, etcd_cluster, kafka_cluster, nats_cluster
from benchmarks.compare import progress, rounded, summary
from benchmarks.process_usage import cpu_s, peak_resident_mb
from benchmarks.workloads import PARTITIONS, REPLICAS, create_topic

OTTLA, KAFKA = "Ottla", "Apache Kafka"
PEERS = {"etcd": ("etcd", "etcd", etcd_cluster), "NATS JetStream": ("nats-server", "nats", nats_cluster)}
"""The program, the API in benchmarks/callers, and the cluster of each system that is compared with gRPC."""
FILL_RECORDS = 1000
"""The size of the requests that store the keys for `Get`."""


class Load(NamedTuple):
    """A row of the table. The fields from `api` to `keys` are options of benchmarks/callers/main.go."""

    title: str
    api: str
    callers: int
    connections: int = 3
    records: int = 1
    keys: int = 0
    partitions: int = PARTITIONS
    peers: Sequence[str] = ()

    @property
    def options(self) -> dict[str, object]:
        """The options for benchmarks/callers."""
        return {name: getattr(self, name) for name in ("api", "callers", "connections", "records", "keys")}


LOADS = {
    "publish-1": Load("`Publish`, 1 caller", "publish", 1, peers=[*PEERS]),
    "publish-64": Load("`Publish`, 64 callers", "publish", 64, peers=[*PEERS]),
    "publish-512": Load("`Publish`, 512 callers", "publish", 512, peers=[*PEERS]),
    # etcd has one log, so this is the closest comparison with it.
    "publish-64-one-log": Load("`Publish` to one partition, 64 callers", "publish", 64, partitions=1, peers=[*PEERS]),
    "conditional-64": Load("`PublishConditional`, 64 callers, and a `Read` for their cursor", "conditional", 64),
    "atomic-conditional-64": Load("`PublishAtomicConditional` with one job, likewise", "atomic-conditional", 64),
    "get-64": Load("`Get` among 10,000 keys, 64 callers", "get", 64, keys=10_000, peers=["etcd"]),
    "get-64-million": Load("`Get` among a million keys, 64 callers", "get", 64, keys=1_000_000, peers=["etcd"]),
    "streams-64": Load("`StreamPublish`, 64 streams", "streams", 64),
    "streams-512": Load("`StreamPublish`, 512 streams", "streams", 512),
    "pipeline": Load("one stream, 512 requests in flight", "pipeline", 512, connections=1),
    "bulk": Load("one stream, 16 requests of 100 records in flight", "pipeline", 16, connections=1, records=100),
    "batching": Load("batching publisher in Go, 512 callers", "batching", 512, connections=1, peers=[*PEERS]),
    **{
        f"kafka-{count}": Load(
            f"32 Kafka producers, 512 callers, {count:,} partitions", "kafka", 512, 32, partitions=count, peers=[KAFKA]
        )
        for count in (6, 100, 1000)
    },
}


class Target(NamedTuple):
    """A running cluster, and the load that it gets."""

    load: Load
    addresses: str
    topic: str
    pids: Sequence[int]
    side_topic: str = ""

    @property
    def options(self) -> dict[str, object]:
        """The options for benchmarks/callers."""
        return self.load.options | {"addresses": self.addresses, "topic": self.topic, "side-topic": self.side_topic}


class Measurement(NamedTuple):
    """One run of a load. peak_mb: of the largest node."""

    records_per_s: float
    p50_ms: float
    p99_ms: float
    cpu_us: float
    peak_mb: float


System = Callable[[Load, Path], AbstractContextManager[Target]]
"""Provides a cluster for a load, with its files in a new folder."""
Results = dict[str, dict[str, list[Measurement]]]
"""By load and system. The measurements at the same position were made in turn."""


def build_callers(folder: Path) -> Path:
    """Build benchmarks/callers, and return its path. A copy keeps the generated stubs out of the repository."""
    if not shutil.which("go"):
        raise SystemExit("the load generator needs Go: put `go` on the PATH")
    example, module = (
        shutil.copytree(ROOT / path, folder / path) for path in ("examples/grpc/go", "benchmarks/callers")
    )
    subprocess.run([Path(sys.executable).with_name("buf"), "generate", ROOT / "proto"], cwd=example, check=True)
    subprocess.run(["go", "build", "-buildvcs=false", "-o", folder / "callers", "."], cwd=module, check=True)
    return folder / "callers"


def run_program(program: Path, options: Mapping[str, object], pids: Sequence[int]) -> tuple[dict[str, Any], float]:
    """Return the program's report, and the processor time of `pids` after its warm-up. Raises CalledProcessError."""
    command = [str(program), *(f"-{name}={value}" for name, value in options.items())]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        began_cpu_s = cpu_s(pids)
        output = process.stdout.readline()
        used_s = cpu_s(pids) - began_cpu_s
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)
    return json.loads(output), used_s


def run_callers(program: Path, target: Target, seconds: float) -> Measurement:
    """Run a load once. Raises CalledProcessError."""
    report, used_s = run_program(program, target.options | {"seconds": seconds}, target.pids)
    return Measurement(
        records_per_s=report["records"] / report["elapsed_s"],
        p50_ms=report["p50_ms"],
        p99_ms=report["p99_ms"],
        cpu_us=used_s / report["records"] * 1e6,
        peak_mb=max(map(peak_resident_mb, target.pids)),
    )


@contextmanager
def _ottla(version: Version, load: Load, folder: Path) -> Iterator[Target]:
    with version.running(folder) as (nodes, _):
        admin = AdminClient({"bootstrap.servers": nodes[0]["kafka"], "log_level": 0})
        topic = create_topic(admin, load.partitions)
        jobs = create_topic(admin, load.partitions) if load.api == "atomic-conditional" else ""
        addresses = ",".join(node["kafka" if load.api == "kafka" else "grpc"] for node in nodes)
        yield Target(load, addresses, topic, [node["pid"] for node in nodes], jobs)


@contextmanager
def _peer(name: str, load: Load, folder: Path) -> Iterator[Target]:
    _, api, new_cluster = PEERS[name]
    if load.api == "get":
        api += "-get"
    with closing(new_cluster(folder, REPLICAS)) as cluster:
        for node_id in range(1, REPLICAS + 1):
            cluster.start_node(node_id)
        yield Target(load._replace(api=api, connections=REPLICAS), cluster.addresses, "bench", cluster.pids)


def _kafka(folder: Path, program: Path, warm_up_s: float, running: ExitStack) -> System:
    """Return a system whose loads share one cluster, because a new one needs minutes until its JIT compiler is done."""
    java = download_kafka(folder / "jars")

    @contextmanager
    def on_new_topic(cluster: ProcessCluster, load: Load) -> Iterator[Target]:
        admin = AdminClient(cluster.client_settings)
        topic = create_topic(admin, load.partitions)
        yield Target(load, cluster.addresses, topic, cluster.pids)
        admin.delete_topics([topic])[topic].result()

    @cache
    def warmed_up() -> ProcessCluster:
        cluster = running.enter_context(closing(kafka_cluster(java, folder / "kafka", REPLICAS)))
        cluster.start()
        with on_new_topic(cluster, LOADS["kafka-100"]) as target:
            for _ in range(6):
                progress(f"Kafka's warm-up: {run_callers(program, target, warm_up_s / 6).records_per_s:,.0f} records/s")
        return cluster

    return lambda load, _: on_new_topic(warmed_up(), load)


def measure(
    program: Path, systems: Mapping[str, System], load: Load, runs: int, seconds: float
) -> dict[str, list[Measurement]]:
    """Measure the systems in turn. The order alternates, so that no system always follows the same one."""
    with tempfile.TemporaryDirectory(prefix="ottla-publish-") as folder, ExitStack() as running:
        targets = {
            name: running.enter_context(system(load, Path(folder) / str(number)))
            for number, (name, system) in enumerate(systems.items())
        }
        if load.keys:
            for target in targets.values():
                run_program(program, target.options | {"fill": FILL_RECORDS}, ())
        if load.partitions > PARTITIONS or load.keys:
            # The first call for a partition costs more, and the program's own warm-up reaches only some of them.
            for target in targets.values():
                run_callers(program, target, seconds)
        measurements: dict[str, list[Measurement]] = {name: [] for name in targets}
        for run in range(runs):
            for name in reversed(targets) if run % 2 else targets:
                measurements[name].append(run_callers(program, targets[name], seconds))
        return measurements


def markdown(results: Results) -> str:
    """Return a table of medians, with ranges for the rates and their ratios."""
    lines = [
        "| load | system | records/s | Ottla's rate / this | p50 ms | p99 ms | CPU µs per record | peak MB of a node |",
        "| --- " * 8 + "|",
    ]
    for name, systems in results.items():
        for system, runs in systems.items():
            pairs = () if system == OTTLA else zip(systems[OTTLA], runs, strict=True)
            cells = [
                LOADS[name].title if system == OTTLA else "",
                system,
                summary([run.records_per_s for run in runs]),
                summary([ours.records_per_s / theirs.records_per_s for ours, theirs in pairs]),
                rounded(statistics.median(run.p50_ms for run in runs)),
                rounded(statistics.median(run.p99_ms for run in runs)),
                rounded(statistics.median(run.cpu_us for run in runs)),
                rounded(max(run.peak_mb for run in runs)),
            ]
            lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("loads", nargs="*", metavar="LOAD", help=f"any of {', '.join(LOADS)}; default: all")
    parser.add_argument("--runs", type=int, default=3, help="measurements of each load and system")
    parser.add_argument("--seconds", type=float, default=2, help="the duration of each measurement")
    parser.add_argument("--against", metavar="COMMIT", help="also measure this commit, or the checkout in this folder")
    parser.add_argument("--kafka", action="store_true", help="also measure Apache Kafka; needs Java 25 and Maven")
    parser.add_argument("--warm-up", type=float, default=210, metavar="SECONDS", help="Kafka's discarded load")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write all measurements to this file")
    options = parser.parse_args()
    if unknown := set(options.loads) - set(LOADS):
        parser.error(f"there is no load {', '.join(sorted(unknown))}: use {', '.join(LOADS)}")
    if options.runs < 1 or options.seconds < 0.1 or options.warm_up < 1:
        parser.error("--runs and --warm-up must be at least 1, and --seconds at least 0.1")
    return options


def main() -> None:
    """Measure the loads, and print the tables."""
    options, results = _parse_options(), Results()
    with tempfile.TemporaryDirectory(prefix="ottla-publish-") as folder, ExitStack() as running:
        program = build_callers(Path(folder))
        versions: dict[str, System] = {OTTLA: partial(_ottla, Version(ROOT))}
        if options.against:
            tree = Path(options.against).resolve()
            is_checkout = (tree / "ottla/__main__.py").exists()
            other = Version(tree) if is_checkout else running.enter_context(other_version(options.against))
            versions[f"{OTTLA} at {options.against}"] = partial(_ottla, other)
        peers: dict[str, System] = {}
        for name, (command, _, _) in PEERS.items():
            if shutil.which(command):
                peers[name] = partial(_peer, name)
                progress(subprocess.check_output([command, "--version"], encoding="utf-8").splitlines()[0])
            else:
                progress(f"{name} is left out: `{command}` is not on the PATH")
        if options.kafka:
            peers[KAFKA] = _kafka(Path(folder), program, options.warm_up, running)
        else:
            progress(f"{KAFKA} is left out: --kafka adds it")
        for name, load in LOADS.items():
            if name in (options.loads or LOADS):
                progress(name)
                systems = versions | {peer: peers[peer] for peer in load.peers if peer in peers}
                results[name] = measure(program, systems, load, options.runs, options.seconds)
    print(markdown(results))
    if options.json:
        rows = [
            {"load": name, "system": system, **run._asdict()}
            for name, measurements in results.items()
            for system, runs in measurements.items()
            for run in runs
        ]
        options.json.write_text(json.dumps(rows, indent=1), encoding="utf-8")


if __name__ == "__main__":
    main()
