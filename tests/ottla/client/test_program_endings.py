"""Programs that end without closing their clients, or leave a loop early, lose no records."""

import subprocess
import sys
from contextlib import suppress

import pytest

from ottla import sync
from ottla.testing import Cluster
from tests.support.timeouts import LIMIT_S

PROGRAM = """
import asyncio, multiprocessing, os, sys, ottla, ottla.sync
address, topic, way = sys.argv[1:]
SETTINGS = {"linger_ms": 200, "compression": "gzip"}

def blocking():
    producer, buffer = ottla.sync.Producer(address, **SETTINGS), bytearray(1)
    for buffer[0] in range(200):
        producer.send(topic, buffer, partition=0)

async def main():
    producer = await ottla.Producer(address, **SETTINGS).start()
    for number in range(200):
        await producer.send(topic, bytes([number]), partition=0)

if way == "blocking":
    blocking()
elif way == "worker":
    multiprocessing.get_context("fork").Process(target=blocking).start()
elif way == "run":
    asyncio.run(main())
else:
    loop = asyncio.new_event_loop()
    loop.run_until_complete(main())
    if way == "closed loop":
        loop.close()
"""


@pytest.mark.level("ci")
@pytest.mark.parametrize("way", ["blocking", "worker", "run", "open loop", "closed loop"])
def test_records_are_sent_or_counted_when_a_program_ends(ottla_cluster: Cluster, way: str) -> None:
    topic = ottla_cluster.topic()
    command = [sys.executable, "-c", PROGRAM, ottla_cluster.grpc, topic, way]
    done = subprocess.run(command, capture_output=True, encoding="utf-8", timeout=LIMIT_S, check=True)
    with sync.Producer(ottla_cluster.grpc) as producer, sync.Consumer(ottla_cluster.grpc) as consumer:
        count = producer.send_and_wait(topic, b"end", partition=0).offset
        consumer.assign([(topic, 0)])
        values = [consumer.poll(LIMIT_S, 1)[0].value for _ in range(count)]
    assert values == [bytes([number]) for number in range(count)]
    if way == "closed loop":
        assert count == 200 or "records were not acknowledged" in done.stderr
    else:
        assert (count, "ottla:" in done.stderr) == (200, False)


@pytest.mark.parametrize(("way", "offset"), [("break", 1), ("exception", 0), ("stream", 2), ("finished", 3)])
def test_a_blocking_consumer_commits_only_what_was_processed(ottla_cluster: Cluster, way: str, offset: int) -> None:
    topic = ottla_cluster.topic(partitions=1)
    with sync.Producer(ottla_cluster.grpc, transactional_id=topic) as producer, producer.transaction() as tx:
        for _ in range(3):
            tx.send(topic, b"order")
    consumer = sync.Consumer(ottla_cluster.grpc, group_id=topic, auto_commit_interval_ms=10**6)
    with suppress(ConnectionError):
        try:
            consumer.assign([(topic, 0)])
            for record in consumer if way == "stream" else consumer.poll(LIMIT_S):
                if way == "exception":
                    raise ConnectionError
                if way != "finished" and record.offset == 1:
                    break
        finally:
            consumer.close()
    with sync.Consumer(ottla_cluster.grpc, group_id=topic) as later:
        later.assign([(topic, 0)])
        (committed,) = later.committed([(topic, 0)]).values()
    assert committed is not None
    assert min(committed.offset, 3) == offset
