"""Measures the first `Get` after a failover: `python -m benchmarks.first_get`. It needs Go and an idle machine.

Each run fills one partition of a new cluster, and kills its leader. The time begins with the kill. Meanwhile, a caller
at each of the other two nodes publishes to a topic that only these two have, so its latency shows what the new leader's
index costs others.
"""

import argparse
import tempfile
from pathlib import Path
from typing import Any

from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from benchmarks.against import ROOT, Version
from benchmarks.clusters import TIMEOUT_S
from benchmarks.compare import progress, summary
from benchmarks.publish import FILL_RECORDS, build_callers, run_program
from benchmarks.read import figures_table
from benchmarks.workloads import create_topic

SIDE_TOPIC = "side"


def measure(program: Path, folder: Path, keys: int, batch: int) -> dict[str, Any]:
    """Return the report of benchmarks/callers for one failover."""
    with Version(ROOT).running(folder) as (nodes, _):
        admin = AdminClient({"bootstrap.servers": nodes[0]["kafka"], "log_level": 0})
        topic = create_topic(admin, 1)
        options = {"topic": topic, "keys": keys}
        run_program(program, options | {"addresses": nodes[0]["grpc"], "fill": batch}, ())
        leader_id = admin.list_topics(topic, timeout=TIMEOUT_S).topics[topic].partitions[0].leader
        others = {node["node_id"]: node for node in nodes}
        leader = others.pop(leader_id)
        admin.create_topics([NewTopic(SIDE_TOPIC, 1, replica_assignment=[[*others]])])[SIDE_TOPIC].result(TIMEOUT_S)
        addresses = ",".join(node["grpc"] for node in others.values())
        options |= {"addresses": addresses, "side-topic": SIDE_TOPIC, "kill": leader["pid"]}
        return run_program(program, options, ())[0]


def main() -> None:
    """Measure the failovers, and print the time and the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="failovers, each in a new cluster")
    parser.add_argument("--keys", type=int, default=1_000_000, help="records of 100 bytes, each with its own key")
    parser.add_argument("--batch", type=int, default=FILL_RECORDS, help="records in each batch")
    options = parser.parse_args()
    if min(options.runs, options.keys, options.batch) < 1:
        parser.error("--runs, --keys and --batch must be at least 1")
    reports = []
    with tempfile.TemporaryDirectory(prefix="ottla-first-get-") as build:
        program = build_callers(Path(build))
        for run in range(options.runs):
            progress(f"failover {run + 1} of {options.runs}")
            with tempfile.TemporaryDirectory(dir=build) as folder:
                reports.append(measure(program, Path(folder, "cluster"), options.keys, options.batch))
    first_ms = summary([1000 * report["first_get_s"] for report in reports])
    print(f"The first `Get` among {options.keys:,} keys answers {first_ms} ms after the kill.\n")
    phases = {"before": "before the kill", "during": "until `Get` answers"}
    columns = {
        f"{figure} ms": {title: [report[phase][figure] for report in reports] for phase, title in phases.items()}
        for figure in ("p50", "p99", "max")
    }
    print(figures_table("`Publish` to another topic", columns), end="")


if __name__ == "__main__":
    main()
