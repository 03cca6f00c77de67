"""`ottla.sync` on a cluster: closing loses nothing, order is kept, and a forked child gets an error."""

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

import ottla.sync
from ottla import Consumer
from ottla.client.errors import RecordTooLargeError
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.local.cluster import LocalCluster
from tests.support.timeouts import LIMIT_S

FORKED = """
import os, sys, ottla.sync
bootstrap, when = sys.argv[1:]
topic = "forked-" + when
early = None
if when == "used":
    early = ottla.sync.Producer(bootstrap)
    early.send_and_wait(topic, b"parent")
if when == "made":
    early = ottla.sync.Admin(bootstrap)
child = os.fork()
if child == 0:
    first = (lambda: early.topics()) if when == "made" else lambda: early.send_and_wait(topic, b"early")
    for use in (first, lambda: ottla.sync.Producer(bootstrap)):
        try:
            use()
        except AttributeError:
            pass
        except ottla.ClientError as error:
            print(type(error).__name__, flush=True)
        else:
            print("works", flush=True)
    sys.exit(0)
print("ended with", os.waitpid(child, 0)[1], flush=True)
if when == "used":
    early.send_and_wait(topic, b"parent again")
    early.close()
"""


def _all(cluster: LocalCluster, topic: str, count: int) -> list[ConsumerRecord]:
    with ottla.sync.Consumer(cluster.bootstrap) as consumer:
        consumer.assign(consumer.partitions_of(topic))
        found: list[ConsumerRecord] = []
        while len(found) < count:
            more = consumer.poll(LIMIT_S)
            assert more, f"{len(found)} of {count} records are there"
            found += more
        return found


def _create(cluster: LocalCluster, topic: str, partitions: int = 1, **configs: str) -> None:
    with ottla.sync.Admin(cluster.bootstrap) as admin:
        settings = {key.replace("_", "."): value for key, value in configs.items()}
        admin.create_topic(topic, partitions=partitions, configs=settings)


def test_all_that_was_sent_is_there_at_the_end_and_in_order(cluster: LocalCluster) -> None:
    """Four threads send, the buffer is often full, and no thread waits for a future."""
    _create(cluster, "ends", partitions=3)
    with ottla.sync.Producer(cluster.bootstrap, buffer_memory=200_000) as producer:

        def work(key: bytes) -> None:
            for number in range(1500):
                producer.send("ends", b"%d" % number, key=key)

        with ThreadPoolExecutor(4) as threads:
            list(threads.map(work, (b"a", b"b", b"c", b"d")))
    numbers: dict[bytes | None, list[int]] = {}
    for record in _all(cluster, "ends", 6000):
        numbers.setdefault(record.key, []).append(int(record.value or b""))
    assert numbers == {key: list(range(1500)) for key in (b"a", b"b", b"c", b"d")}


def test_a_record_that_is_too_large_is_refused_by_send(cluster: LocalCluster) -> None:
    """Also, small records are never combined into a batch that is too large."""
    _create(cluster, "small", max_message_bytes="2000")
    with ottla.sync.Producer(cluster.bootstrap, linger_ms=50) as producer:
        with pytest.raises(RecordTooLargeError, match=r"max\.message\.bytes"):
            producer.send("small", b"x" * 2001)
        for _ in range(30):
            producer.send("small", b"x" * 1500)
    assert len(_all(cluster, "small", 30)) == 30


def test_a_running_producer_hears_of_new_limits_and_partitions(cluster: LocalCluster) -> None:
    """Regression: the producer advised raising the limit, but then kept rejecting records until it was restarted."""
    _create(cluster, "altered", max_message_bytes="2000")
    with ottla.sync.Admin(cluster.bootstrap) as admin, ottla.sync.Producer(cluster.bootstrap, linger_ms=50) as producer:
        producer.send_and_wait("altered", b"x")
        admin.alter_topic_configs("altered", set_={"max.message.bytes": "5000"})
        admin.create_partitions("altered", 2, move_keys=True)
        _in_the_end(lambda: producer.send_and_wait("altered", b"x" * 3000, partition=1))

        def long_one_is_refused() -> None:
            with suppress(ottla.ClientError):
                producer.send_and_wait("altered", b"x" * 1500, partition=0)
                raise AssertionError

        def short_ones_are_taken() -> None:
            sent = [producer.send("altered", b"x" * 500, partition=0) for _ in range(8)]
            assert all(each.exception(LIMIT_S) is None for each in sent)

        admin.alter_topic_configs("altered", set_={"max.message.bytes": "1000"})
        _in_the_end(long_one_is_refused)
        _in_the_end(short_ones_are_taken)


def _in_the_end(attempt: Callable[[], object]) -> None:
    """Retry until the attempt succeeds, because each node learns of a change a moment after the controller."""
    until_s = time.monotonic() + LIMIT_S
    while True:
        try:
            attempt()
        except ottla.ClientError, AssertionError:
            if time.monotonic() > until_s:
                raise
            time.sleep(0.05)
        else:
            return


@pytest.mark.level("nightly")
def test_records_without_a_key_are_spread(cluster: LocalCluster) -> None:
    _create(cluster, "keyless", partitions=3)
    with ottla.sync.Producer(cluster.bootstrap) as producer:
        for _ in range(600):
            producer.send_and_wait("keyless", b"x" * 1000)
    assert {record.partition for record in _all(cluster, "keyless", 600)} == {0, 1, 2}


@pytest.mark.parametrize(
    ("when", "says"), [("unused", ["works"]), ("made", ["works", "works"]), ("used", ["ForkedError", "ForkedError"])]
)
def test_after_a_fork_clients_work_or_say_why_not(
    cluster: LocalCluster, tmp_path: Path, when: str, says: list[str]
) -> None:
    """Programs fork like this with gunicorn --preload or Celery's prefork pool."""
    _create(cluster, f"forked-{when}")
    program = tmp_path / "program.py"
    program.write_text(FORKED)
    done = subprocess.run(
        [sys.executable, str(program), cluster.bootstrap, when],
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
        env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[3])},
    )
    assert (done.returncode, done.stdout.split("\n")[:-1]) == (0, [*says, "ended with 0"]), done.stderr


def test_on_revoked_can_commit_during_close(cluster: LocalCluster) -> None:
    """`close` calls `on_revoked`, where the program commits its progress (like Java's `close`)."""
    _create(cluster, "revoked")
    with ottla.sync.Producer(cluster.bootstrap) as producer:
        for _ in range(10):
            producer.send("revoked", b"x")

    where = TopicPartition("revoked", 0)
    for by_hand in (False, True):
        group = f"lets-go-{by_hand}"
        asyncio.run(_read_and_leave(cluster.bootstrap, group, by_hand))
        with ottla.sync.Consumer(cluster.bootstrap, group_id=group) as consumer:
            found = consumer.committed([where])[where]
            assert found is not None
            assert found.offset == (3 if by_hand else 10)


async def _read_and_leave(bootstrap: str, group: str, by_hand: bool) -> None:
    class Keeps:
        async def on_revoked(self, partitions: Sequence[TopicPartition]) -> None:
            await consumer.commit(dict.fromkeys(partitions, 3) if by_hand else None)

    async with Consumer(bootstrap, group_id=group, enable_auto_commit=False) as consumer:
        await consumer.subscribe(["revoked"], listener=Keeps())
        read = 0
        while read < 10:
            read += len(await consumer.poll(LIMIT_S))
