"""Times each operation through each interface: `python -m benchmarks.interfaces`. It needs an idle machine.

kcat takes part if it is on the PATH. Topics have six partitions, and each record has its own key. A row handles up to
200,000 small records, and at most 2,000 large ones.
"""

import argparse
import inspect
import random
import re
import shutil
import statistics
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import cache, partial
from math import ceil
from pathlib import Path

from benchmarks.compare import progress, rounded
from benchmarks.interfaces import calls, commands, libraries
from benchmarks.interfaces.trial import Case, Trial
from ottla.client.blocking.background_loop import background
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port

SMALL_BYTES, LARGE_BYTES = 200, 30_000
BULK, SOME, FEW, SINGLE = 200_000, 30_000, 2000, 200
"""Numbers of small records, which take about a second each."""
LARGE_COUNT = 2000
"""The most large records of a case."""
HOUR_S = 3600

_command = partial(Case, records=BULK, is_in_process=False)
_secure = partial(Case, is_secure=True)
CASES = (
    Case("write many", "`Producer`", libraries.send, BULK),
    _secure("write many", "`Producer`, TLS", libraries.send, BULK),
    Case("write many", "`sync.Producer`", libraries.send_blocking, BULK),
    Case("write many", "aiokafka", libraries.send_with_aiokafka, SOME),
    Case("write many", "`Publish` of 100", partial(calls.publish, batch=100), SOME),
    # The libraries do not wait for each commit, so only this row is comparable with theirs.
    Case("write many", "`Publish` of 100, 16 callers", partial(calls.publish, batch=100, callers=16), SOME),
    Case("write many", "`Publish` of 100, HTTP", partial(calls.publish, batch=100, over_http=True), SOME // 3),
    _command("write many", "`ottla produce`", commands.produce),
    _command("write many", "kcat", partial(commands.produce, with_kcat=True)),
    _command("start and write one", "`ottla produce`", commands.produce, records=1),
    _command("start and write one", "kcat", partial(commands.produce, with_kcat=True), records=1),
    Case("write and wait", "`Producer`", libraries.send_and_wait, SINGLE),
    Case("write and wait", "`sync.Producer`", libraries.send_and_wait_blocking, SINGLE),
    Case("write and wait", "aiokafka", partial(libraries.send_with_aiokafka, waits=True), SINGLE),
    Case("write and wait", "`Publish`", calls.publish, SINGLE),
    _secure("write and wait", "`Publish`, TLS", calls.publish, SINGLE),
    Case("write and wait", "`Publish`, HTTP", partial(calls.publish, over_http=True), SINGLE),
    Case("delay many", "`Producer`", partial(libraries.send, delay=HOUR_S), SOME // 3),
    Case("delay many", "`sync.Producer`", partial(libraries.send_blocking, delay=HOUR_S), SOME // 3),
    Case("delay many", "`Publish` of 100", partial(calls.publish, batch=100, delay_ms=1000 * HOUR_S), SOME // 3),
    Case("write two atomically", "`Producer.transaction`", libraries.transact, SINGLE),
    Case("write two atomically", "`sync.Producer.transaction`", libraries.transact_blocking, SINGLE),
    Case("write two atomically", "`PublishAtomic`", calls.publish_atomic, SINGLE),
    _secure("write two atomically", "`PublishAtomic`, TLS", calls.publish_atomic, SINGLE),
    Case("write two atomically", "`PublishAtomic`, HTTP", partial(calls.publish_atomic, over_http=True), SINGLE),
    Case("compare and set", "`Table`, all keys at once", partial(libraries.update_table, at_once=True), FEW),
    Case("compare and set", "`Table`", partial(libraries.update_table, at_once=False), SINGLE),
    Case("compare and set", "`sync.Table`", libraries.update_table_blocking, SINGLE),
    Case("compare and set", "`State`", libraries.update_state, SINGLE),
    Case("compare and set", "`PublishConditional`", calls.publish_conditional, SINGLE),
    _secure("compare and set", "`PublishConditional`, TLS", calls.publish_conditional, SINGLE),
    Case("compare and set", "`PublishConditional`, HTTP", partial(calls.publish_conditional, over_http=True), SINGLE),
    Case(
        "change with a job", "`State`, all at once", partial(libraries.update_state, with_job=True, at_once=True), FEW
    ),
    Case("change with a job", "`State`", partial(libraries.update_state, with_job=True), SINGLE),
    Case("change with a job", "`sync.State`", libraries.update_state_blocking, SINGLE),
    Case("change with a job", "`Get`, `PublishAtomicConditional`", calls.change_with_job, SINGLE),
    _secure("change with a job", "the same, TLS", calls.change_with_job, SINGLE),
    Case("change with a job", "the same, HTTP", partial(calls.change_with_job, over_http=True), SINGLE),
    Case("read a key", "`State`", libraries.get, SINGLE),
    Case("read a key", "`sync.State`", libraries.get_blocking, SINGLE),
    Case("read a key", "`Get`", calls.get, SINGLE),
    _secure("read a key", "`Get`, TLS", calls.get, SINGLE),
    Case("read a key", "`Get`, HTTP", partial(calls.get, over_http=True), SINGLE),
    _command("start and read a key", "`ottla get`", commands.get, records=1),
    Case("read", "`Read`", calls.read, BULK),
    _secure("read", "`Read`, TLS", calls.read, BULK),
    Case("read", "`Read`, HTTP", calls.read_over_http, SOME),
    Case("read", "opening a `Table`", libraries.open_table, SOME),
    _command("read", "`ottla consume`", commands.consume),
    _command("read", "`ottla consume --json`", lambda trial: commands.consume(trial, "--json")),
    _command("read", "kcat", commands.consume_with_kcat),
    _command("read", "the console's search", calls.search),
    Case("read in a group", "`Consumer`", libraries.consume, BULK),
    Case("read in a group", "`sync.Consumer`", libraries.consume_blocking, BULK),
    Case("read in a group", "aiokafka", libraries.consume_with_aiokafka, BULK),
    Case("read in a group", "confluent-kafka", libraries.consume_with_confluent, BULK),
    Case("acknowledge each", "handlers", libraries.handle, SOME),
    Case("acknowledge each", "`Consume`", calls.consume, SOME),
    _secure("acknowledge each", "`Consume`, TLS", calls.consume, SOME),
    Case("acknowledge each", "`Pull` of 100", partial(calls.pull, batch=100), SOME // 3),
    # `Consume` does not wait for each commit, so only this row is comparable with it.
    Case("acknowledge each", "`Pull` of 100, 16 workers", partial(calls.pull, batch=100, workers=16), SOME),
    Case("acknowledge each", "`Pull` of 100, HTTP", partial(calls.pull, batch=100, over_http=True), SOME // 3),
    Case("one job at a time", "`Pull`", calls.pull, SINGLE),
    _secure("one job at a time", "`Pull`, TLS", calls.pull, SINGLE),
    Case("one job at a time", "`Pull`, HTTP", partial(calls.pull, over_http=True), SINGLE),
)


@contextmanager
def _running(folder: Path, *, is_secure: bool) -> Iterator[LocalCluster]:
    cluster = LocalCluster.init(folder, base_port=free_base_port(3, random.Random()), secure=is_secure)
    try:
        background.run_blocking(cluster.up())
        yield cluster
    finally:
        cluster.down()


@cache
def _backlog(cluster: LocalCluster, size: int, count: int) -> Trial:
    trial = Trial(cluster, random.randbytes(size // 2).hex().encode(), count, "")
    trial.filled = trial.new_topic()
    libraries.send_blocking(trial, topic=trial.filled)
    return trial


def _measure(case: Case, cluster: LocalCluster, size: int, scale: float) -> Trial:
    most = BULK if size == SMALL_BYTES else LARGE_COUNT
    trial = replace(_backlog(cluster, size, ceil(most * scale)), count=ceil(min(case.records, most) * scale))
    # gRPC's asyncio API supports only one loop, which the blocking clients need, too.
    if inspect.iscoroutinefunction(case.run):
        background.run_blocking(case.run(trial))
    else:
        case.run(trial)
    return trial


def _table(cases: Sequence[Case], trials: dict[tuple[Case, int], list[Trial]]) -> str:
    rows = [["operation", "interface", "200 B, records/s", "client's µs per record", "30 KB, records/s"], ["---"] * 5]
    for case in cases:
        small, large = (
            rounded(statistics.median(trial.count / trial.elapsed_s for trial in trials[case, size]))
            for size in (SMALL_BYTES, LARGE_BYTES)
        )
        cost_us = statistics.median(trial.client_s / trial.count * 1e6 for trial in trials[case, SMALL_BYTES])
        rows.append([case.operation, case.interface, small, rounded(cost_us) if case.is_in_process else "", large])
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pattern", nargs="?", default="", help='a regular expression for rows, as "read: .*HTTP"')
    parser.add_argument("--runs", type=int, default=3, help="measurements of each row and size, taken in turn")
    parser.add_argument("--scale", type=float, default=1, help="a factor for the numbers of records")
    options = parser.parse_args()
    if options.runs < 1 or options.scale < 0.02:
        parser.error("--runs must be at least 1, and --scale at least 0.02")
    return options


def main() -> None:
    """Measure the rows in turn, on new clusters for each run, and print the medians."""
    options, trials = _parse_options(), defaultdict[tuple[Case, int], list[Trial]](list)
    cases = [case for case in CASES if re.search(options.pattern, f"{case.operation}: {case.interface}")]
    cases = [case for case in cases if case.interface != "kcat" or shutil.which("kcat")]
    for _ in range(options.runs):
        with tempfile.TemporaryDirectory(prefix="ottla-interfaces-") as folder, ExitStack() as running:
            clusters = {
                is_secure: running.enter_context(_running(Path(folder, str(is_secure)), is_secure=is_secure))
                for is_secure in {case.is_secure for case in cases}
            }
            for case in cases:
                progress(f"{case.operation}: {case.interface}")
                for size in (SMALL_BYTES, LARGE_BYTES):
                    trials[case, size].append(_measure(case, clusters[case.is_secure], size, options.scale))
    print(_table(cases, trials), end="")


if __name__ == "__main__":
    main()
