"""Compares Ottla with Apache Kafka, in turns, with the same client on the same machine.

`make compare` (or `python -m benchmarks.compare --repeats 3`). `../shared/tools/real-kafka` starts Kafka, and
`../shared/tools/kbench.py` measures; both are required. Only the ratios within one run count. Kafka acknowledges
records in the page cache; Ottla first fsyncs them on all replicas.

With `--secure`, clients of both use TLS and SCRAM-SHA-512, nodes use mutual TLS, and an authorizer checks the requests
of a user who is not a super user.
"""

import argparse
import asyncio
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from rich.console import Console
from rich.table import Table

from benchmarks.secured import secure_kafka_login, secure_kafka_settings, secure_ottla_login
from ottla.client.security.user_login import UserLogin
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port

TOOLS = Path(__file__).parents[2] / "shared" / "tools"
NODES = 3
RUN_LIMIT_S = 600

Facts = Mapping[str, Any]


class Row(NamedTuple):
    """One comparison. target: the wanted ratio of Ottla's value to Kafka's. at_most: whether lower is better."""

    name: str
    take: Callable[[Facts], float]
    target: float
    at_most: bool

    def met(self, ratio: float) -> bool:
        """Return whether a ratio meets the target."""
        return ratio <= self.target if self.at_most else ratio >= self.target


def _of(*path: str) -> Callable[[Facts], float]:
    def take(facts: Facts) -> float:
        found: Any = facts
        for name in path:
            found = found[name]
        return float(found)

    return take


ROWS = (
    Row("produce 100 B, msg/s", _of("produce_100B", "msg_s"), 1.5, False),
    Row("produce 100 B, broker CPU s per million", _of("produce_100B", "broker_cpu_s_per_M"), 0.5, True),
    Row("produce 1 KB, msg/s", _of("produce_1024B", "msg_s"), 2.0, False),
    Row("produce 1 KB, broker CPU s per million", _of("produce_1024B", "broker_cpu_s_per_M"), 0.4, True),
    Row("produce 10 KB, MB/s", _of("produce_10240B", "MB_s"), 1.5, False),
    Row("produce 10 KB, broker CPU s per million", _of("produce_10240B", "broker_cpu_s_per_M"), 0.6, True),
    Row("produce unbatched, msg/s", _of("produce_unbatched_100B", "msg_s"), 8.0, False),
    Row("consume 1 KB, msg/s", _of("consume_1024B", "msg_s"), 1.2, False),
    Row("ack at 200 msg/s, p50 ms", _of("latency", "ack_p50_ms"), 2.0, True),
    Row("ack at 200 msg/s, p99 ms", _of("latency", "ack_p99_ms"), 1.75, True),
    Row("end to end at 200 msg/s, p50 ms", _of("latency", "e2e_p50_ms"), 1.5, True),
    Row("end to end at 200 msg/s, p99 ms", _of("latency", "e2e_p99_ms"), 1.5, True),
    Row("memory after the run, MB", _of("rss_end_MB"), 0.3, True),
)
"""The targets of acks are the ratios of Kafka's latencies with fsync to those without: 1.9 / 0.95 and 12.5 / 7.2 ms."""
SECURE = (
    Row("secure, produce 1 KB, msg/s", _of("produce_1024B", "msg_s"), 3.0, False),
    Row("secure, produce 1 KB, broker CPU s per million", _of("produce_1024B", "broker_cpu_s_per_M"), 0.4, True),
)
SINGLE = (
    Row("one node, RF 1, 1 KB, msg/s", _of("produce_1024B", "msg_s"), 1.2, False),
    Row("one node, RF 1, 1 KB, broker CPU s per million", _of("produce_1024B", "broker_cpu_s_per_M"), 0.6, True),
)


class Brokers(NamedTuple):
    """A running cluster. pids: separated by commas. login: None without security."""

    bootstrap: str
    pids: str
    login: UserLogin | None = None


@contextmanager
def kafka(nodes: int, *, secure: bool = False) -> Iterator[Brokers]:
    """Run Apache Kafka."""
    tool = str(TOOLS / "real-kafka")
    subprocess.run([tool, "down"], check=False, capture_output=True)
    with tempfile.TemporaryDirectory() as folder:
        settings = secure_kafka_settings(Path(folder), nodes) if secure else []
        try:
            subprocess.run([tool, "up", str(nodes), *settings], check=True, stdout=subprocess.DEVNULL)
            pids = subprocess.run([tool, "pids"], check=True, capture_output=True, text=True).stdout.strip()
            login = secure_kafka_login(Path(folder), nodes) if secure else None
            plain = ",".join(f"127.0.0.1:{29091 + node}" for node in range(nodes))
            yield Brokers(login.kafka if login else plain, pids, login)
        finally:
            subprocess.run([tool, "down"], check=True, capture_output=True)


@contextmanager
def ours(nodes: int, *, secure: bool = False) -> Iterator[Brokers]:
    """Run a local cluster."""
    with tempfile.TemporaryDirectory() as folder:
        base_port = free_base_port(nodes, random.Random())
        cluster = LocalCluster.init(Path(folder) / "cluster", nodes=nodes, base_port=base_port, secure=secure)
        try:
            asyncio.run(cluster.up())
            pids = ",".join(str(processes.pid(node)) for node in cluster.nodes)
            login = secure_ottla_login(cluster) if secure else None
            yield Brokers(",".join(node.kafka for node in cluster.nodes), pids, login)
        finally:
            cluster.down()


def measure(brokers: Brokers, replicas: int, seconds: float) -> Facts:
    """Run kbench.py and return its results."""
    settings = brokers.login.librdkafka_settings() if brokers.login else {}
    done = subprocess.run(
        [
            sys.executable,
            str(TOOLS / "kbench.py"),
            *("--bootstrap", brokers.bootstrap, "--pids", brokers.pids, "--rf", str(replicas)),
            *("--secs", str(seconds)),
            *(f"--config={key}={value}" for key, value in settings.items()),
        ],
        check=True,
        stdout=subprocess.PIPE,
        timeout=RUN_LIMIT_S,
        env={**os.environ, "PYTHONWARNINGS": "ignore"},
    )
    facts: Facts = json.loads(done.stdout)
    return facts


def compared(rows: tuple[Row, ...], theirs: list[Facts], own: list[Facts]) -> list[dict[str, Any]]:
    """Return the medians of each row, and the median ratio of runs that followed each other."""
    found = []
    for row in rows:
        pairs = [(row.take(a), row.take(b)) for a, b in zip(theirs, own, strict=True)]
        ratio = statistics.median(b / a for a, b in pairs)
        found.append(
            {
                "what": row.name,
                "kafka": statistics.median(a for a, _ in pairs),
                "ottla": statistics.median(b for _, b in pairs),
                "ratio": round(ratio, 2),
                "target": row.target,
                "at_most": row.at_most,
                "met": row.met(ratio),
            }
        )
    return found


def show(found: list[dict[str, Any]], console: Console) -> None:
    """Print a table."""
    table = Table("", "Kafka", "Ottla", "ratio", "target", "")
    for each in found:
        sign = "<=" if each["at_most"] else ">="
        table.add_row(
            each["what"],
            f"{each['kafka']:,.5g}",
            f"{each['ottla']:,.5g}",
            f"{each['ratio']:g}",
            f"{sign} {each['target']:g}",
            "" if each["met"] else "missed",
        )
    console.print(table)


def main() -> None:
    """Measure both in turns."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5, help="of each measurement")
    parser.add_argument("--single", action="store_true", help="also compare one node without replicas")
    parser.add_argument("--secure", action="store_true", help="both with TLS, SCRAM and ACLs")
    parser.add_argument("--json", type=Path, help="write all facts to this file")
    options = parser.parse_args()
    if not (TOOLS / "real-kafka").exists():
        raise SystemExit(f"{TOOLS} does not exist: it is needed to run Kafka")
    console = Console(stderr=True)
    runs: dict[str, list[Facts]] = {"kafka": [], "ottla": [], "kafka1": [], "ottla1": []}
    kinds = [(NODES, "kafka", "ottla")] + ([(1, "kafka1", "ottla1")] if options.single else [])
    for repeat in range(options.repeats):
        for nodes, theirs, own in kinds:
            for name, start in ((theirs, kafka), (own, ours)):
                console.print(f"run {repeat + 1} of {options.repeats}: {name}, {nodes} nodes")
                with start(nodes, secure=options.secure) as brokers:
                    runs[name].append(measure(brokers, nodes, options.seconds))
    found = compared(SECURE if options.secure else ROWS, runs["kafka"], runs["ottla"])
    if options.single:
        found += compared(SINGLE, runs["kafka1"], runs["ottla1"])
    show(found, Console(width=110))
    if options.json:
        options.json.write_text(json.dumps({"compared": found, "runs": runs}, indent=1))


if __name__ == "__main__":
    main()
