"""Measures how fast a replicated cluster starts inside a test's process, and how fast it elects another leader.

`python -m benchmarks.embedded`. The client is librdkafka, as in most tests.
"""

import argparse
import json
import os
import statistics
import time
from collections.abc import Callable

import confluent_kafka

from benchmarks.process_usage import resident_mb

QUIET: dict[str, str | int | float | bool] = {"log_level": 0, "reconnect.backoff.ms": 5, "reconnect.backoff.max.ms": 20}


def acknowledged(producer: confluent_kafka.Producer, topic: str) -> None:
    """Produce one record, and wait until all in-sync replicas have it."""
    errors: list[object] = []
    producer.produce(topic, b"1", partition=0, on_delivery=lambda error, _: errors.append(error))
    producer.flush(60)
    assert errors == [None], errors


def timed(work: Callable[[], object]) -> float:
    """Return how many seconds the work takes."""
    began_s = time.perf_counter()
    work()
    return time.perf_counter() - began_s


def first_record() -> None:
    """Start three nodes and produce one record."""
    import ottla

    with ottla.Embedded(nodes=3) as cluster:
        topic = cluster.topic()
        acknowledged(confluent_kafka.Producer({"bootstrap.servers": cluster.kafka, **QUIET}), topic)


def failovers(times: int) -> list[float]:
    """Return the seconds from each kill of a leader to the next acknowledged record."""
    import ottla

    found = []
    with ottla.Embedded(nodes=3) as cluster:
        topic = cluster.topic()
        cluster.send(topic, ["warm"])
        for _ in range(times):
            began_s = time.perf_counter()
            with cluster.kill_leader(topic):
                cluster.send(topic, ["next"])
                found.append(time.perf_counter() - began_s)
    return found


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--repeats", type=int, default=20)
    repeats = parser.parse_args().repeats
    before_mb, before_s = resident_mb(os.getpid()), time.process_time()
    import ottla.embedded.cluster  # noqa: F401 - its time is measured

    facts = {"import, CPU s": time.process_time() - before_s}
    facts["first cluster to first record, s"] = timed(first_record)
    facts["memory above the process, MB"] = resident_mb(os.getpid()) - before_mb
    facts["fresh cluster to first record, s (median)"] = statistics.median(timed(first_record) for _ in range(repeats))
    facts["killed leader to next record, s (median)"] = statistics.median(failovers(repeats))
    print(json.dumps({name: round(value, 3) for name, value in facts.items()}, indent=1))


if __name__ == "__main__":
    main()
