"""Offers more than a cluster can serve: `python -m benchmarks.overload`. It needs Go, Linux and two idle cores.

The load generator has the last core, and the three nodes share the others. Otherwise a generator that is starved would
look like a cluster that copes. It measures the capacity with 512 callers, and then offers multiples of it on 30
connections. A call has a deadline of 5 s, and is not repeated.
"""

import argparse
import os
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import confluent_kafka
import grpc
from confluent_kafka.admin import AdminClient

from benchmarks.against import ROOT, Version
from benchmarks.publish import build_callers, run_program
from benchmarks.workloads import PARTITIONS, create_topic
from ottla.common.http_proxy import NO_GRPC_PROXY
from ottla.v1 import log_pb2, messaging_pb2
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub

DEADLINE_S = RECOVERY_S = 5
WINDOW_S = 5
"""The worst rate is that of this many seconds."""
PAUSE_S = 0.1
HEADER = (
    "| times the capacity | offered/s | served | in the worst 5 s | refused with a delay | cancelled | expired "
    "| p50 ms before; 5 s after | longest wait of another gRPC client, s | of a Kafka client, s | lapsed leases "
    "| fenced nodes |\n" + "| --- " * 12 + "|"
)


@contextmanager
def _on_cores(cores: Sequence[int]) -> Iterator[None]:
    """Processes that start in the block inherit the cores."""
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, cores)
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)


def _longest_wait_s(publish: Callable[[], object], seconds: float) -> float:
    """Publish one record after another, and return the longest time between two acknowledgements."""
    last_s, longest_s = time.perf_counter(), 0.0
    end_s = last_s + seconds
    while last_s < end_s:
        try:
            publish()
        except grpc.RpcError:
            if time.perf_counter() > end_s:
                return max(longest_s, time.perf_counter() - last_s)
        else:
            longest_s, last_s = max(longest_s, time.perf_counter() - last_s), time.perf_counter()
        time.sleep(PAUSE_S)
    return longest_s


class Spikes:
    """Loads one cluster, next to a modest gRPC client and a Kafka client."""

    def __init__(self, program: Path, nodes: Sequence[Mapping[str, Any]], folder: Path) -> None:
        self._program, self._nodes, self._folder = program, nodes, folder
        self._topic = create_topic(AdminClient({"bootstrap.servers": nodes[0]["kafka"]}), PARTITIONS)
        self._stub = MessagingServiceStub(grpc.insecure_channel(nodes[0]["grpc"], [NO_GRPC_PROXY]))
        self._producer = confluent_kafka.Producer({"bootstrap.servers": nodes[0]["kafka"], "acks": "all"})
        report = self._run(callers=512, seconds=4)
        self.capacity = report["records"] / report["elapsed_s"]

    def _run(self, **options: object) -> dict[str, Any]:
        addresses = ",".join(node["grpc"] for node in self._nodes)
        return run_program(self._program, {"addresses": addresses, "topic": self._topic, **options}, ())[0]

    def _offer(self, times: float, seconds: float) -> dict[str, Any]:
        rate = round(times * self.capacity)
        return self._run(callers=30, connections=30, rate=rate, seconds=seconds, deadline=f"{DEADLINE_S}s")

    def _publish(self) -> None:
        records = [log_pb2.Record(value=b"other")]
        request = messaging_pb2.PublishRequest(topic=self._topic, records=records, request_id=uuid.uuid4().hex)
        self._stub.Publish(request, timeout=DEADLINE_S)

    def _produce(self) -> None:
        errors = []
        self._producer.produce(self._topic, b"other", on_delivery=lambda error, _: errors.append(error))
        if self._producer.flush(60) or any(errors):
            raise SystemExit(f"the Kafka client got no acknowledgement: {errors}")

    def _lapses_and_fences(self) -> list[int]:
        logs = "".join(path.read_text("utf-8") for path in self._folder.glob("**/node*.log"))
        return [logs.count(event) for event in ("lease expired", "] unfenced ")]

    def measure(self, times: float, seconds: int) -> str:
        """Return the table's row for one spike."""
        before, earlier = self._offer(1 / 3, 2), self._lapses_and_fences()
        with ThreadPoolExecutor() as threads:
            waits = [threads.submit(_longest_wait_s, each, seconds) for each in (self._publish, self._produce)]
            spike = self._offer(times, seconds)
            time.sleep(max(0, spike["starting_s"] + RECOVERY_S - spike["elapsed_s"]))
            after = self._offer(1 / 3, 2)
        served, statuses = (spike["per_second"] + [0] * seconds)[:seconds], spike["statuses"]
        window_s = min(WINDOW_S, seconds)
        worst = min(sum(served[first : first + window_s]) for first in range(seconds - window_s + 1)) / window_s
        cells = [
            f"{times:g}",
            f"{sum(statuses.values()) / spike['starting_s']:,.0f}",
            *(f"{rate / self.capacity:.0%}" for rate in (sum(served) / seconds, worst)),
            *(
                f"{statuses.get(name, 0):,}"
                for name in ("Unavailable with a retry delay", "Canceled", "DeadlineExceeded")
            ),
            f"{before['p50_ms']:.0f}; {after['p50_ms']:.0f}",
            *(f"{wait.result():.1f}" for wait in waits),
            *(str(count - old) for count, old in zip(self._lapses_and_fences(), earlier, strict=True)),
        ]
        return f"| {' | '.join(cells)} |"


def main() -> None:
    """Measure the spikes, and print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("times", nargs="*", type=float, default=[2, 3, 5], help="multiples of the capacity to offer")
    parser.add_argument("--seconds", type=int, default=30, help="the duration of each spike")
    parser.add_argument("--checkout", type=Path, default=ROOT, help="measure the nodes of this source tree")
    options = parser.parse_args()
    *node_cores, load_core = sorted(os.sched_getaffinity(0))
    if not node_cores or options.seconds < 1 or min(options.times) <= 0:
        parser.error("this needs two cores, at least one second, and multiples above 0")
    with tempfile.TemporaryDirectory(prefix="ottla-overload-") as name, ExitStack() as running:
        program, folder = build_callers(Path(name)), Path(name) / "cluster"
        with _on_cores(node_cores):
            nodes, _ = running.enter_context(Version(options.checkout.resolve()).running(folder))
        with _on_cores([load_core]):
            spikes = Spikes(program, nodes, folder)
            print(f"The capacity is {spikes.capacity:,.0f} calls a second.\n\n{HEADER}", flush=True)
            for times in options.times:
                print(spikes.measure(times, options.seconds), flush=True)


if __name__ == "__main__":
    main()
