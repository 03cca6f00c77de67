"""Measures how long CPU-heavy requests delay heartbeats: `python -m benchmarks.heartbeat_delay COMMIT`.

Clients send requests with many small records to one node, which packs them in threads. A heartbeat waits for the same
event loop and interpreter lock as a request for `/livez`, which can be timed from outside and in every version.
"""

import argparse
import json
import statistics
import tempfile
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import grpc

from benchmarks.against import ROOT, Version, other_version
from ottla.sync import Admin
from ottla.v1 import log_pb2, log_pb2_grpc, messaging_pb2, messaging_pb2_grpc

TOPIC, RECORDS = "heavy", 10_000
CLIENTS_PER_METHOD = 3
TIMEOUT_S = 60


def request_http(url: str, body: bytes | None = None) -> None:
    """Send a request and read its response."""
    request = urllib.request.Request(url, body, {"content-type": "application/json"})
    with urllib.request.urlopen(request, timeout=TIMEOUT_S) as response:
        response.read()


def durations_ms(call: Callable[[], object], until_s: float) -> list[float]:
    """Repeat a call with pauses of 10 ms, and return how long each one took."""
    found = []
    while (began_s := time.perf_counter()) < until_s:
        call()
        found.append(1000 * (time.perf_counter() - began_s))
        time.sleep(0.01)
    return found


def measure(grpc_address: str, http_address: str, seconds: float) -> str:
    """Load one node, and describe its delays."""
    with Admin(grpc_address) as admin:
        admin.create_topic(TOPIC, partitions=1)
    records = [log_pb2.Record(value=b"x" * 30)] * RECORDS
    publish = messaging_pb2.PublishRequest(topic=TOPIC, records=records)
    produce = log_pb2.ProduceRequest()
    produce.partitions.add(topic=TOPIC, partition=0).records.extend(records)
    body = json.dumps({"topic": TOPIC, "records": [{"valueText": "x" * 30}] * RECORDS}).encode()
    with grpc.insecure_channel(grpc_address) as channel, ThreadPoolExecutor(3 * CLIENTS_PER_METHOD) as threads:
        calls: list[Callable[[], object]] = [
            partial(messaging_pb2_grpc.MessagingServiceStub(channel).Publish, publish, timeout=TIMEOUT_S),
            partial(log_pb2_grpc.LogServiceStub(channel).Produce, produce, timeout=TIMEOUT_S),
            partial(request_http, f"http://{http_address}/ottla.v1.MessagingService/Publish", body),
        ]
        until_s = time.perf_counter() + seconds
        clients = [threads.submit(durations_ms, each, until_s) for each in calls * CLIENTS_PER_METHOD]
        delays = durations_ms(partial(request_http, f"http://{http_address}/livez"), until_s)
        served = sum(len(each.result()) for each in clients)
    return f"median {statistics.median(delays):.0f} ms, longest {max(delays):.0f} ms, beside {served} heavy requests"


def main() -> None:
    """Measure both versions in turn."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="a commit, branch or tag")
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=8)
    asked = parser.parse_args()
    with other_version(asked.commit) as other:
        for name, version in [(asked.commit, other), ("now", Version(ROOT))] * asked.pairs:
            with tempfile.TemporaryDirectory() as folder, version.running(Path(folder) / "cluster") as (nodes, _):
                print(f"{name}: {measure(nodes[0]['grpc'], nodes[0]['http'], asked.seconds)}", flush=True)


if __name__ == "__main__":
    main()
