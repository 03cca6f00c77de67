"""Times acknowledgements while a consumer reads from a slow disk: `python -m benchmarks.slow_disk`. It needs Go.

The nodes run this module, too. For them, only the end of a file is cached, and any other read takes 50 ms.
"""

import runpy
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

from confluent_kafka.admin import AdminClient

from benchmarks.clusters import ottla_cluster
from benchmarks.workloads import (
    PARTITIONS,
    REPLICAS,
    SteadyProducer,
    build_load_generator,
    create_topic,
    run_load_generator,
)
from ottla.storage.real_file import RealFile

READ_S = 0.05
RECORD_BYTES, RECORDS = 10_000, 200_000
RECENT_BYTES = 16 << 20
"""The end of each file stays cached, for followers."""


def run_node() -> None:
    """Run Ottla's command line with slow reads."""
    read = RealFile.read

    def read_slowly(file: RealFile, position: int, length: int) -> memoryview:
        time.sleep(READ_S)
        return read(file, position, length)

    def read_cached(file: RealFile, position: int, length: int) -> memoryview:
        if position < file.size - RECENT_BYTES:
            raise BlockingIOError
        return read(file, position, length)

    with patch.multiple(RealFile, read=read_slowly, read_cached=read_cached):
        runpy.run_module("ottla", run_name="__main__")


def measure(folder: Path) -> None:
    """Print the latencies before, during and after the consumer's reads, and while its topic is deleted."""

    def report(phase: str, producer: SteadyProducer) -> None:
        producer.flush()
        print(f"| {phase} | {producer.latency_ms(50):.1f} | {producer.latency_ms(99):.1f} |", flush=True)

    def send_alone(phase: str) -> None:
        producer = SteadyProducer(cluster, new_topic, {})
        producer.send_for(10)
        report(phase, producer)

    generator = build_load_generator(folder)
    with closing(ottla_cluster(folder / "ottla", REPLICAS, module="benchmarks.slow_disk")) as cluster:
        cluster.start()
        admin, records = AdminClient(cluster.client_settings), 0
        old_topic, new_topic = create_topic(admin, PARTITIONS), create_topic(admin, 1)
        while records < RECORDS:
            records += run_load_generator(generator, cluster, old_topic, "produce", 2000, RECORD_BYTES).records
        print("| | p50 ms | p99 ms |\n| --- | --- | --- |")
        send_alone("before")
        with ThreadPoolExecutor() as threads:
            producer = SteadyProducer(cluster, new_topic, {})
            consumed = threads.submit(run_load_generator, generator, cluster, old_topic, "consume", records)
            while not consumed.done():
                producer.send_for(1)
        report(
            f"a consumer reads {records * RECORD_BYTES / 1e9:.1f} GB in {consumed.result().elapsed_s:.0f} s", producer
        )
        send_alone("afterwards")
        deleted = admin.delete_topics([old_topic])[old_topic]
        send_alone("its topic is deleted")
        deleted.result()


if __name__ == "__main__":
    if sys.argv[1:2] == ["server"]:
        run_node()
    else:
        with tempfile.TemporaryDirectory(prefix="ottla-slow-disk-") as temporary:
            measure(Path(temporary))
