"""Compares `Pull` with `Consume` as a job queue: `python -m benchmarks.workers`. It needs Go and an idle machine.

NATS JetStream takes part if `nats-server` is on the PATH. In each run, a new group works on a stored backlog. A run
begins with the first finished job, and ends after four seconds or 50,000 jobs. With `Consume` and NATS, a worker does
not wait for its acknowledgements. With `Pull`, it acknowledges a response as a whole, and waits for the commit.
"""

import argparse
import tempfile
from collections import defaultdict
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from benchmarks.compare import progress
from benchmarks.publish import LOADS, build_callers, run_program
from benchmarks.read import Cluster, available_systems, check_options, figures_table, filled_topic

BACKLOG, SECONDS = 50_000, 4
WORKER_LOADS = {
    "60 workers, 50 ms per job": {"workers": 60, "prefetch": 1, "work-ms": 50},
    "6 workers, a backlog of instant jobs": {"workers": 6, "prefetch": 100},
}
"""The options of benchmarks/callers/workers.go, by title."""
CONSUME = "`Consume`"

Queue = tuple[Cluster, Mapping[str, object]]
"""A cluster, and the options that select an API and its backlog."""


def _filled_queues(program: Path, cluster: Cluster, scale: float) -> Mapping[str, Queue]:
    apis = cluster.read_apis
    if cluster.publish_api != "nats":
        # The bulk load gives all records of a request one key, so that they would wait for each other.
        cluster, apis = cluster._replace(bulk_load=LOADS["batching"]), {"pull": "`Pull`", "consume": CONSUME}
    backlog = round(BACKLOG * scale)
    topic = filled_topic(program, cluster, backlog, scale)
    options = {"addresses": cluster.addresses, "topic": topic, "backlog": backlog, "seconds": SECONDS * scale}
    return {title: (cluster, {**options, "work-api": api}) for api, title in apis.items()}


def _measure(program: Path, queues: Mapping[str, Queue], load: str, runs: int) -> str:
    rates, busy, costs = (defaultdict[str, list[float]](list) for _ in range(3))
    rows = {title: (cluster, {**options, **WORKER_LOADS[load]}) for title, (cluster, options) in queues.items()}
    if "work-ms" not in WORKER_LOADS[load]:
        cluster, options = rows[CONSUME]
        rows[f"{CONSUME} with the default window"] = cluster, {**options, "prefetch": 0}
    for _ in range(runs):
        for title, (cluster, options) in rows.items():
            report, used_s = run_program(program, options, cluster.pids)
            rates[title].append(report["jobs"] / report["elapsed_s"])
            busy[title].append(report["busy_workers"])
            costs[title].append(used_s / report["jobs"] * 1e6)
    return figures_table(load, {"jobs/s": rates, "workers that got a job": busy, "CPU µs per job": costs})


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="measurements of each load and API")
    parser.add_argument("--scale", type=float, default=1, help="a factor for the duration and the backlog")
    options = parser.parse_args()
    check_options(parser, options)
    return options


def main() -> None:
    """Store one backlog in each system, let a new group work on it in each run, and print the tables."""
    options = _parse_options()
    with tempfile.TemporaryDirectory(prefix="ottla-workers-") as folder, ExitStack() as running:
        program = build_callers(Path(folder))
        queues: dict[str, Queue] = {}
        for number, system in enumerate(available_systems()):
            cluster = running.enter_context(system(Path(folder, str(number))))
            queues |= _filled_queues(program, cluster, options.scale)
        for load in WORKER_LOADS:
            progress(load)
            print(_measure(program, queues, load, options.runs), flush=True)


if __name__ == "__main__":
    main()
