"""Compares `Read` with `Consume`: `python -m benchmarks.read`. It needs Go, an idle machine and three minutes.

NATS JetStream takes part if `nats-server` is on the PATH. It has one stream, and its readers are ordered consumers.
Ten readers share a connection, and the connections go to the nodes in turn.

In the fan-out, every reader receives all records of one partition; with `Consume`, each has its own group. The readers'
share is the difference from the same producer without readers. In the replay, one reader reads six partitions, and the
time begins with its first record. Idle readers wait at the end of six partitions.
"""

import argparse
import shutil
import subprocess
import tempfile
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from confluent_kafka.admin import AdminClient

from benchmarks.against import ROOT, Version
from benchmarks.clusters import nats_cluster
from benchmarks.compare import progress, summary
from benchmarks.publish import LOADS, Load, build_callers, run_program
from benchmarks.workloads import PARTITIONS, REPLICAS, create_topic

FAN_OUT_READERS, FAN_OUT_RATE, FAN_OUT_S = 30, 20, 4
IDLE_READERS, IDLE_S = 1000, 20
"""The time covers two keepalives of each reader."""
BACKLOG = 100_000

Figures = Mapping[str, Sequence[float]]
"""By the title of an API, beginning with Read. The figures at the same position were measured in turn."""


class Cluster(NamedTuple):
    """A running cluster. `read_apis` has the title of each API of benchmarks/callers/readers.go that it serves."""

    addresses: str
    pids: Sequence[int]
    new_topic: Callable[[int], str]
    publish_api: str
    bulk_load: Load
    read_apis: Mapping[str, str]


@contextmanager
def _ottla(folder: Path) -> Iterator[Cluster]:
    with Version(ROOT).running(folder) as (nodes, _):
        new_topic = partial(create_topic, AdminClient({"bootstrap.servers": nodes[0]["kafka"], "log_level": 0}))
        addresses, pids = ",".join(node["grpc"] for node in nodes), [node["pid"] for node in nodes]
        yield Cluster(addresses, pids, new_topic, "publish", LOADS["bulk"], {"read": "`Read`", "consume": "`Consume`"})


@contextmanager
def _jetstream(folder: Path) -> Iterator[Cluster]:
    version = subprocess.check_output(["nats-server", "--version"], encoding="utf-8").split()[-1].lstrip("v")
    with closing(nats_cluster(folder, REPLICAS)) as cluster:
        for node_id in range(1, REPLICAS + 1):
            cluster.start_node(node_id)
        load, apis = LOADS["publish-512"]._replace(api="nats"), {"nats": f"NATS JetStream {version}"}
        yield Cluster(cluster.addresses, cluster.pids, lambda _: uuid.uuid4().hex, "nats", load, apis)


def check_options(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    """Exit with an error if --runs or --scale cannot be used as given."""
    if options.runs < 1 or options.scale < 0.1:
        parser.error("--runs must be at least 1, and --scale at least 0.1")


def available_systems() -> list[Callable[[Path], AbstractContextManager[Cluster]]]:
    """Return a function for each installed system, which runs a cluster in a new folder."""
    if shutil.which("nats-server"):
        return [_ottla, _jetstream]
    progress("NATS JetStream is left out: `nats-server` is not on the PATH")
    return [_ottla]


def filled_topic(program: Path, cluster: Cluster, records: int, scale: float) -> str:
    """Return a new topic with at least this many records."""
    topic, load = cluster.new_topic(PARTITIONS), cluster.bulk_load
    options = {"addresses": cluster.addresses, "topic": topic, "seconds": 2 * scale, **load.options}
    while records > 0:
        records -= run_program(program, options, cluster.pids)[0]["records"]
    return topic


class ReadBenchmark(NamedTuple):
    """Each load returns its table. `scale` multiplies the durations and the backlog."""

    program: Path
    clusters: Sequence[Cluster]
    runs: int
    scale: float

    def idle(self) -> str:
        """Measure readers without records, once. `Consume` is left out, because each group would add a topic."""
        totals, added = {}, {}
        for cluster in self.clusters:
            api, title = next(iter(cluster.read_apis.items()))
            baseline = self._core_percent(cluster, api, PARTITIONS, FAN_OUT_S)
            total = self._core_percent(cluster, api, PARTITIONS, IDLE_S, readers=IDLE_READERS)
            totals[title], added[title] = [total], [total - baseline]
        return figures_table(f"{IDLE_READERS:,} idle readers", {"% of a core": totals, "added by the readers": added})

    def replay(self) -> str:
        """Measure one reader of a backlog."""
        backlog = round(BACKLOG * self.scale)
        topics = [filled_topic(self.program, cluster, backlog, self.scale) for cluster in self.clusters]
        rates, costs = defaultdict[str, list[float]](list), defaultdict[str, list[float]](list)
        for _ in range(self.runs):
            for cluster, topic in zip(self.clusters, topics, strict=True):
                for api, title in cluster.read_apis.items():
                    elapsed_s, used_s = self._run_readers(cluster, api, topic, readers=1, backlog=backlog, seconds=0)
                    rates[title].append(backlog / elapsed_s)
                    costs[title].append(used_s / backlog * 1e6)
        columns = {"records/s": rates, "`Read` / this": _ratios(rates), "CPU µs per record": costs}
        return figures_table(f"replay of {backlog:,} records", columns)

    def fan_out(self) -> str:
        """Measure a producer without readers, and with those of each API."""
        totals, added = defaultdict[str, list[float]](list), defaultdict[str, list[float]](list)
        for _ in range(self.runs):
            for cluster in self.clusters:
                baseline = self._core_percent(cluster, next(iter(cluster.read_apis)), 1, FAN_OUT_S, rate=FAN_OUT_RATE)
                for api, title in cluster.read_apis.items():
                    total = self._core_percent(cluster, api, 1, FAN_OUT_S, rate=FAN_OUT_RATE, readers=FAN_OUT_READERS)
                    totals[title].append(total)
                    added[title].append(total - baseline)
        columns = {"% of a core": totals, "added by the readers": added, "`Read` / this": _ratios(added)}
        return figures_table(f"{FAN_OUT_READERS} readers of {FAN_OUT_RATE} records/s", columns)

    def _core_percent(self, cluster: Cluster, api: str, partitions: int, seconds: float, **options: int) -> float:
        topic = cluster.new_topic(partitions)
        elapsed_s, used_s = self._run_readers(cluster, api, topic, seconds=seconds * self.scale, **options)
        return 100 * used_s / elapsed_s

    def _run_readers(self, cluster: Cluster, api: str, topic: str, **options: float) -> tuple[float, float]:
        """Return the elapsed time and the nodes' processor time."""
        target = {"addresses": cluster.addresses, "topic": topic, "api": cluster.publish_api, "read-api": api}
        report, used_s = run_program(self.program, {**target, **options}, cluster.pids)
        return report["elapsed_s"], used_s


READ_LOADS = {"fan-out": ReadBenchmark.fan_out, "replay": ReadBenchmark.replay, "idle": ReadBenchmark.idle}


def _ratios(figures: Figures) -> Figures:
    (_, read), *others = figures.items()
    return {
        title: [ours / theirs for ours, theirs in zip(read, values, strict=True) if theirs > 0]
        for title, values in others
    }


def figures_table(load: str, columns: Mapping[str, Figures]) -> str:
    """Return a table in Markdown, with a row for each API."""
    rows = [[load, *columns], ["---"] * (1 + len(columns))]
    titles = next(iter(columns.values()))
    rows += [[title, *(summary(figures.get(title, ())) for figures in columns.values())] for title in titles]
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("loads", nargs="*", metavar="LOAD", help=f"any of {', '.join(READ_LOADS)}; default: all")
    parser.add_argument("--runs", type=int, default=3, help="measurements of the fan-out and the replay")
    parser.add_argument("--scale", type=float, default=1, help="a factor for the durations and the backlog")
    options = parser.parse_args()
    if unknown := set(options.loads) - set(READ_LOADS):
        parser.error(f"there is no load {', '.join(sorted(unknown))}: use {', '.join(READ_LOADS)}")
    check_options(parser, options)
    return options


def main() -> None:
    """Measure each load on new clusters, and print its table."""
    options, systems = _parse_options(), available_systems()
    with tempfile.TemporaryDirectory(prefix="ottla-read-") as build:
        program = build_callers(Path(build))
        for name in options.loads or READ_LOADS:
            progress(name)
            with tempfile.TemporaryDirectory(dir=build) as folder, ExitStack() as running:
                clusters = [running.enter_context(system(Path(folder, str(n)))) for n, system in enumerate(systems)]
                table = READ_LOADS[name](ReadBenchmark(program, clusters, options.runs, options.scale))
            print(table, flush=True)


if __name__ == "__main__":
    main()
