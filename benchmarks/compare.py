"""Compares Ottla with Apache Kafka, with the same client on the same machine: `make compare`.

It needs Java 25, Maven, an idle machine, and about ten minutes on two cores. Kafka needs minutes of load until its JIT
compiler is done, so its first rounds are discarded. Both clusters then stay up and are measured in turn.

A ratio is the median of the pairs' ratios. With `--franz-go`, that client sends and reads the batched records, and
librdkafka the others. The rate of consuming is left out, because it measures the client. Latency is measured right
after the bulk loads, so Ottla's p99 is lower on a quiet disk. The start does not include formatting Kafka's storage.
"""

import argparse
import json
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

from benchmarks.clusters import download_kafka, kafka_cluster, ottla_cluster
from benchmarks.workloads import (
    CPU,
    REPLICAS,
    Figures,
    build_load_generator,
    measure_failover,
    measure_round,
    measure_start,
)

SETTLE_S = 2.0
"""After a round, the deleted topics must leave the disk before the other broker is measured."""
WARM_UP_FIGURE = f"produce 1 KB, {CPU}"


class Results(NamedTuple):
    """The figures of each round. `kafka[n]` and `ottla[n]` are a pair."""

    kafka_warm_up: list[Figures]
    kafka: list[Figures]
    ottla: list[Figures]


def measure(
    folder: Path, *, warm_up_rounds: int, pairs: int, seconds: float, secure: bool, generator: Path | None
) -> Results:
    """Measure start-up, then the loads, and failover last, because a restarted JVM is no longer warm."""
    java = download_kafka(folder / "jars")
    results = Results([], [{} for _ in range(pairs)], [{} for _ in range(pairs)])
    with ExitStack() as running:
        for pair in range(pairs):
            progress(f"start-up {pair + 1} of {pairs}")
            running.close()
            ottla = running.enter_context(closing(ottla_cluster(folder / f"ottla{pair}", REPLICAS, secure=secure)))
            kafka = kafka_cluster(java, folder / f"kafka{pair}", REPLICAS, secure=secure)
            running.enter_context(closing(kafka))
            # Ottla is first, because a new JVM stays busy for a while.
            results.ottla[pair] |= measure_start(ottla)
            results.kafka[pair] |= measure_start(kafka)
        for number in range(warm_up_rounds):
            progress(f"Kafka's warm-up round {number + 1} of {warm_up_rounds}")
            results.kafka_warm_up.append(measure_round(kafka, seconds, generator))
        progress("Ottla's warm-up round")
        measure_round(ottla, seconds / 5, generator)
        for pair in range(pairs):
            progress(f"pair {pair + 1} of {pairs}")
            for cluster, rounds in ((kafka, results.kafka), (ottla, results.ottla)):
                time.sleep(SETTLE_S)
                rounds[pair] |= measure_round(cluster, seconds, generator)
        progress("failovers")
        time.sleep(SETTLE_S)
        for cluster, rounds in ((ottla, results.ottla), (kafka, results.kafka)):
            for figures in rounds:
                figures |= measure_failover(cluster)
    return results


def markdown(results: Results) -> str:
    """Return a table with the median and the range of each figure, and of the ratios within the pairs."""
    lines = ["| | Apache Kafka | Ottla | Ottla / Kafka |", "| --- | --- | --- | --- |"]
    for name in results.kafka[0]:
        kafka, ottla = ([figures[name] for figures in rounds] for rounds in (results.kafka, results.ottla))
        # A very short load can use less than one tick of the processor's clock.
        ratios = [ours / theirs for theirs, ours in zip(kafka, ottla, strict=True) if theirs]
        lines.append(f"| {name} | {summary(kafka)} | {summary(ottla)} | {summary(ratios)} |")
    if results.kafka_warm_up:
        series = ", ".join(rounded(figures[WARM_UP_FIGURE]) for figures in results.kafka_warm_up)
        lines += ["", f"In its warm-up rounds, Kafka's CPU time per million records of 1 KB was {series} s."]
    return "\n".join(lines)


def print_results(results: Results) -> None:
    """Print the table, or only Ottla's figures if Kafka was not measured."""
    if results.kafka:
        print(markdown(results))
    else:
        for name in results.ottla[0]:
            print(f"{name}: {summary([figures[name] for figures in results.ottla])}")


def summary(values: Sequence[float]) -> str:
    """Return the median, and the range if there are several values."""
    if len(values) < 2:
        return "".join(map(rounded, values))
    return f"{rounded(statistics.median(values))} ({rounded(min(values))} to {rounded(max(values))})"


def rounded(value: float) -> str:
    """Return three significant digits, without an exponent."""
    return f"{float(f'{value:.3g}'):,.10g}"


def progress(step: str) -> None:
    """Print a step with the time, apart from the results."""
    print(time.strftime("%H:%M:%S"), step, file=sys.stderr, flush=True)


def main() -> None:
    """Measure both brokers, and print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    clients = parser.add_mutually_exclusive_group()
    clients.add_argument("--franz-go", action="store_true", help="batched loads from a cheaper client; needs Go")
    clients.add_argument(
        "--secure", action="store_true", help="both with TLS, SCRAM, mutual TLS between nodes and ACLs"
    )
    parser.add_argument("--warm-up", type=int, default=6, metavar="ROUNDS", help="Kafka's discarded rounds")
    parser.add_argument("--pairs", type=int, default=3, help="measurements of each figure and broker")
    parser.add_argument("--seconds", type=float, default=5, help="the duration of each of a round's six loads")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the figures of all rounds to this file")
    options = parser.parse_args()
    if options.pairs < 1 or options.seconds < 0.1:
        parser.error("--pairs must be at least 1, and --seconds at least 0.1")
    with tempfile.TemporaryDirectory(prefix="ottla-compare-") as folder:
        results = measure(
            Path(folder),
            warm_up_rounds=options.warm_up,
            pairs=options.pairs,
            seconds=options.seconds,
            secure=options.secure,
            generator=build_load_generator(Path(folder)) if options.franz_go else None,
        )
    print(markdown(results))
    if options.json:
        options.json.write_text(json.dumps(results._asdict(), indent=1), encoding="utf-8")


if __name__ == "__main__":
    main()
