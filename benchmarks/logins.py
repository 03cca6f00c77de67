"""Measures how logins delay other clients: `python -m benchmarks.logins`.

A producer sends 200 records per second to a secure cluster. Another process opens 1,000 connections a minute to the
partition's leader, each with a TLS handshake and a login. The target is that the producer's p99 does not double. In a
control phase, the logins go to an unrelated node on the same machine, so they only compete for its cores.
"""

import argparse
import asyncio
import multiprocessing
import os
import random
import statistics
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import confluent_kafka

from benchmarks.secured import secure_ottla_login
from ottla.client.kafka.login import logged_in
from ottla.client.security.client_config import COMMAND_CONFIG, ClientConfig
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.sync import Admin

TOPIC = "latency"
RECORDS_PER_S = 200
TARGET = 2.0


def acknowledgement_ms(producer: confluent_kafka.Producer, seconds: float) -> list[float]:
    """Send at a steady rate, and return the time from when each record was due until its acknowledgement."""
    took_ms: list[float] = []

    def delivered(due_s: float, error: Any, _message: Any) -> None:
        if error:
            raise SystemExit(f"a record has failed: {error}")
        took_ms.append((time.perf_counter() - due_s) * 1000)

    began_s = time.perf_counter()
    for number in range(int(seconds * RECORDS_PER_S)):
        due_s = began_s + number / RECORDS_PER_S
        while (left_s := due_s - time.perf_counter()) > 0:
            producer.poll(left_s)
        producer.produce(TOPIC, bytes(1024), on_delivery=partial(delivered, due_s))
    producer.flush()
    return took_ms


def log_in_repeatedly(address: str, settings: dict[str, str], per_minute: int, seconds: float) -> float:
    """Return the logins per minute that have succeeded. It runs in another process."""
    return asyncio.run(_log_in(address, ClientConfig(settings), per_minute, seconds))


async def _log_in(address: str, config: ClientConfig, per_minute: int, seconds: float) -> float:
    COMMAND_CONFIG.set(config)
    began_s, count = time.perf_counter(), int(seconds * per_minute / 60)
    # A slow login must not delay the next one.
    async with asyncio.TaskGroup() as logins:
        for number in range(count):
            await asyncio.sleep(began_s + number * 60 / per_minute - time.perf_counter())
            logins.create_task(_log_in_once(address))
    return count * 60 / max(seconds, time.perf_counter() - began_s)


async def _log_in_once(address: str) -> None:
    async with logged_in(address):
        pass


def measure(cluster: LocalCluster, unrelated: LocalCluster, asked: argparse.Namespace) -> None:
    """Print the p99 of each phase, and the medians of their ratios."""
    login, control_login = secure_ottla_login(cluster), secure_ottla_login(unrelated)
    with Admin(cluster.admin_access()) as admin:
        admin.create_topic(TOPIC, partitions=1, replication_factor=3)
        leader = cluster.node(admin.topics([TOPIC])[0].partitions[0].leader_id).kafka
    producer = confluent_kafka.Producer({**login.librdkafka_settings(), "acks": "all", "linger.ms": 0})
    mechanism = {"sasl.mechanism": asked.mechanism}
    settings = login.sdk_settings() | mechanism
    phases = {
        "the leader": (leader, settings),
        "an unrelated node": (control_login.kafka, control_login.sdk_settings() | mechanism),
    }
    ratios: dict[str, list[float]] = {name: [] for name in phases}
    # Real clients run on other machines. At the lowest priority, these take few cores away from the nodes.
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), os.nice, (19,)) as other:
        other.submit(log_in_repeatedly, leader, settings, asked.per_minute, 1).result()
        acknowledgement_ms(producer, 1)
        for _ in range(asked.repeats):
            quiet = _p99(acknowledgement_ms(producer, asked.seconds))
            print(f"p99 {quiet:.2f} ms without logins")
            for name, target in phases.items():
                logins = other.submit(log_in_repeatedly, *target, asked.per_minute, asked.seconds)
                busy = _p99(acknowledgement_ms(producer, asked.seconds))
                ratios[name].append(busy / quiet)
                print(f"p99 {busy:.2f} ms with {logins.result():,.0f} logins a minute at {name}")
    ratio, control = map(statistics.median, ratios.values())
    print(f"median ratio {ratio:.2f}, target < {TARGET:g}{'' if ratio < TARGET else ': missed'}; control {control:.2f}")


def _p99(values: list[float]) -> float:
    return statistics.quantiles(values, n=100)[98]


@contextmanager
def _secure_cluster(nodes: int) -> Iterator[LocalCluster]:
    with tempfile.TemporaryDirectory() as folder:
        base_port = free_base_port(nodes, random.Random())
        cluster = LocalCluster.init(Path(folder) / "c", nodes=nodes, base_port=base_port, secure=True)
        try:
            asyncio.run(cluster.up())
            yield cluster
        finally:
            cluster.down()


def main() -> None:
    """Measure on a new cluster."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--repeats", type=int, default=12)
    parser.add_argument("--seconds", type=float, default=3, help="of each phase")
    parser.add_argument("--per-minute", type=int, default=1000)
    parser.add_argument("--mechanism", default="SCRAM-SHA-512", choices=("SCRAM-SHA-512", "PLAIN"))
    asked = parser.parse_args()
    with _secure_cluster(3) as cluster, _secure_cluster(1) as unrelated:
        measure(cluster, unrelated, asked)


if __name__ == "__main__":
    main()
