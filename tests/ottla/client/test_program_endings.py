"""Programs that end without closing their clients, or leave a loop early, lose no records."""

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import chain, takewhile
from unittest.mock import Mock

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


WORKER = """
import multiprocessing, sys, ottla.sync
if __name__ == "__main__":
    import tasks
    multiprocessing.get_context("forkserver").Process(target=tasks.work).start()
"""
TASKS = """
import sys, ottla.sync
producer = ottla.sync.Producer(sys.argv[1], linger_ms=500)
def work():
    producer.send(sys.argv[2], b"job")
"""
THREADS = """
import asyncio, sys, threading
address, topic = sys.argv[1:]

async def serve():
    import ottla
    from ottla.common.cpu_threads import run_in_cpu_thread
    from ottla.database import Database
    app, handled, database = ottla.App(topic, bootstrap=address), asyncio.Event(), Database("sqlite:///shop.db")
    loop = asyncio.get_running_loop()

    @app.listen(topic)
    def handle(value: bytes):
        loop.call_soon_threadsafe(handled.set)

    async with app:
        await database.create_tables()
        await app.send(topic, await run_in_cpu_thread(bytes.lower, b"JOB"))
        await handled.wait()
    await database.close()
    threading.Thread(target=submit_forever, daemon=True).start()

def submit_forever():
    from ottla.common.threads import ThreadPool
    pool = ThreadPool(1, "endless")
    while True:
        pool.submit(int).result()

threading.Thread(target=lambda: threading.main_thread().join() or asyncio.run(serve())).start()
"""


@pytest.mark.level("ci")
@pytest.mark.parametrize("program", [WORKER, THREADS], ids=["a child of forkserver", "after the main thread"])
def test_work_goes_on_outside_of_the_main_thread(ottla_cluster, tmp_path, program):
    topic = ottla_cluster.topic()
    (tmp_path / "program.py").write_text(program)
    (tmp_path / "tasks.py").write_text(TASKS)
    command = [sys.executable, "program.py", ottla_cluster.grpc, topic]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, encoding="utf-8", timeout=LIMIT_S, check=True)
    assert "Traceback" not in done.stderr
    assert [record.value for record in ottla_cluster.read(topic)] == [b"job"]


def three_orders(cluster: Cluster) -> tuple[str, sync.Consumer]:
    topic = cluster.topic(partitions=1)
    with sync.Producer(cluster.grpc, transactional_id=topic) as producer, producer.transaction() as tx:
        for _ in range(3):
            tx.send(topic, b"order")
    consumer = sync.Consumer(cluster.grpc, group_id=topic, auto_commit_interval_ms=10**6)
    consumer.assign([(topic, 0)])
    return topic, consumer


def committed_orders(cluster: Cluster, topic: str) -> int:
    with sync.Consumer(cluster.grpc, group_id=topic) as later:
        (committed,) = later.committed([(topic, 0)]).values()
    return min(committed.offset, 3)


@pytest.mark.parametrize(
    ("is_stream", "way", "offset"),
    [
        (False, "finished", 3),
        (False, "break", 1),
        (False, "caught", 1),
        (False, "propagating", 0),
        (True, "break", 2),
        (True, "caught", 1),
        (True, "propagating", 1),
    ],
)
def test_a_blocking_consumer_commits_only_what_was_processed(ottla_cluster, is_stream, way, offset):
    topic, consumer = three_orders(ottla_cluster)
    with suppress(ConnectionError):
        try:
            for record in consumer if is_stream else consumer.poll(LIMIT_S):
                if record.offset == 1 and way == "break":
                    break
                if record.offset == 1 and way != "finished":
                    raise ConnectionError
        except ConnectionError:
            if way == "propagating":
                raise
        finally:
            consumer.close()
    assert committed_orders(ottla_cluster, topic) == offset


@pytest.mark.parametrize("receive", [lambda consumer: consumer.poll(LIMIT_S), lambda consumer: next(iter(consumer))])
def test_ctrl_c_loses_no_records_between_the_threads(ottla_cluster, monkeypatch, receive):
    topic, consumer = three_orders(ottla_cluster)

    def interrupt_once(future):
        monkeypatch.undo()
        assert future.result()
        raise KeyboardInterrupt

    run = asyncio.run_coroutine_threadsafe

    def interrupted(work, loop):
        future = run(work, loop)
        return Mock(result=partial(interrupt_once, future))

    monkeypatch.setattr(asyncio, "run_coroutine_threadsafe", interrupted)
    with pytest.raises(KeyboardInterrupt):
        receive(consumer)
    consumer.close()
    assert committed_orders(ottla_cluster, topic) == 0


def test_threads_that_share_a_blocking_consumer_get_each_record_once(ottla_cluster):
    topic, count, threads = ottla_cluster.topic(partitions=1), 20_000, 3
    with sync.Producer(ottla_cluster.grpc) as producer:
        for number in range(count + threads):
            producer.send(topic, b"%d" % number)
    with sync.Consumer(ottla_cluster.grpc, group_id=topic) as consumer, ThreadPoolExecutor(threads) as pool:
        consumer.assign([(topic, 0)])
        offsets = pool.map(lambda _: list(takewhile(count.__gt__, (r.offset for r in consumer))), range(threads))
        assert sorted(chain.from_iterable(offsets)) == list(range(count))
