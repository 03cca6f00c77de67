"""Streams a file through a cluster, and kills the partition's leader meanwhile."""

import asyncio
import pydoc_data.topics
import random
import shutil
import signal
import tempfile
import threading
import webbrowser
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from rich.console import Console

from ottla.cli.demo.source import Content, ContentCounter, content_of, records_of
from ottla.cli.demo.timeline import Timeline
from ottla.cli.demo.watch import LeaderWatch
from ottla.client.admin import Admin
from ottla.client.batches import Delivery
from ottla.client.consumer import Consumer
from ottla.client.producer import Producer
from ottla.common.wording import counted
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.errors import LocalClusterError
from ottla.local.layout import LocalNode
from ottla.local.ports import free_base_port
from ottla.local.processes import ProcessState

TOPIC = "demo"
NODES = 3
# The duration over which the file is sent, so that the leader dies in the middle.
STREAM_S = 5.0
KILL_AT = 0.4
STEP_S = 0.01
READ_MAX_WAIT_S = 30.0


class Acks:
    """The times of acknowledgements, in seconds. `enough` is set after `kill_at` of them."""

    def __init__(self, kill_at: int) -> None:
        self._times: list[float] = []
        self._kill_at = kill_at
        self.enough = asyncio.Event()
        if kill_at == 0:
            self.enough.set()

    def note(self, when_s: float) -> None:
        """Add an acknowledgement."""
        self._times.append(when_s)
        if len(self._times) >= self._kill_at:
            self.enough.set()

    def longest_gap_ms(self) -> int:
        """Return the longest time between two acknowledgements."""
        gaps = (later - earlier for earlier, later in pairwise(sorted(self._times)))
        return round(max(gaps, default=0.0) * 1000)


def default_file() -> Path:
    """Return a file that comes with Python: its help texts, more than ten thousand lines."""
    return Path(pydoc_data.topics.__file__)


def demo(file: Path, console: Console, *, web: bool = False) -> bool:
    """Run the demo. Return whether the consumed bytes equal the file. Raises OttlaError, OSError.

    web: then open the web console, and keep the cluster until an interrupt.
    Call this without a running event loop, because the nodes are forked from this process.
    """
    content = asyncio.run(content_of(file))
    folder = Path(tempfile.mkdtemp(prefix="ottla-demo-"))
    timeline = Timeline(console)
    cluster = LocalCluster.init(folder / "cluster", nodes=NODES, base_port=free_base_port(NODES, random.Random()))
    equal = False

    async def run(started: list[LocalNode]) -> bool:
        await cluster.up(started)
        timeline.print_event(f"{NODES} nodes have formed a quorum: {cluster.bootstrap}")
        return await _stream(cluster, file, content, timeline)

    try:
        equal = asyncio.run(run(cluster.start_stopped()))
        if web:
            _show_console(cluster, console)
    finally:
        cluster.down()
        if equal:
            shutil.rmtree(folder, ignore_errors=True)
        else:
            console.print(f"the cluster's files are in {folder}")
    return equal


def _show_console(cluster: LocalCluster, console: Console) -> None:
    """Start the killed node again, show its failover in a browser, and wait for Ctrl-C or SIGTERM."""
    url = next(node.http_url for node in cluster.nodes if processes.state(node) is ProcessState.RUNNING)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt):
        cluster.start_stopped()
        console.print(f"Restarting the killed node. Console: {url}/failovers (Ctrl-C stops the cluster)")
        webbrowser.open(f"{url}/failovers")
        threading.Event().wait()


async def _stream(cluster: LocalCluster, file: Path, content: Content, timeline: Timeline) -> bool:
    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topic(TOPIC, partitions=1, replication_factor=NODES)
    watch = LeaderWatch(cluster, TOPIC, timeline)
    await watch.poll_cluster()
    timeline.print_event(
        f"topic {TOPIC!r} has {NODES} replicas; node {watch.leader} is the leader (leader epoch {watch.epoch})"
    )
    timeline.print_event(
        f"streaming {file.name}: {counted(content.records, 'record')}, {counted(content.size, 'byte')}"
    )
    acks = Acks(kill_at=int(content.records * KILL_AT))
    async with (
        Producer(cluster.bootstrap, linger_ms=1) as producer,
        Consumer(cluster.bootstrap) as consumer,
        asyncio.TaskGroup() as tasks,
    ):
        reading = tasks.create_task(_read(consumer, content.records))
        sending = tasks.create_task(_send(producer, file, content.records, acks, timeline))
        await acks.enough.wait()
        await _kill(cluster, watch, timeline)
        await sending
        timeline.print_event(
            f"{counted(content.records, 'record')} acknowledged; the longest gap between acknowledgements was "
            f"{acks.longest_gap_ms()} ms"
        )
        consumed = await reading
    equal = consumed == content
    timeline.print_event(
        f"consumed {counted(consumed.size, 'byte')}: "
        + ("equal to the file, byte for byte" if equal else f"NOT equal to the file's {counted(content.size, 'byte')}"),
        style="bold green" if equal else "bold red",
    )
    return equal


async def _kill(cluster: LocalCluster, watch: LeaderWatch, timeline: Timeline) -> None:
    victim = watch.leader
    killed_s = timeline.now_s()
    pid = cluster.kill(victim)
    timeline.print_event(f"kill -9 {pid}: node {victim}, the leader, is dead", at_s=killed_s, style="bold red")
    try:
        async with asyncio.timeout(READ_MAX_WAIT_S):
            await watch.until_moved(victim)
    except TimeoutError:
        raise LocalClusterError(f"no new leader {READ_MAX_WAIT_S:g} s after node {victim} was killed") from None
    assert watch.moved_s is not None
    timeline.print_event(f"failover took {(watch.moved_s - killed_s) * 1000:.0f} ms")


async def _send(producer: Producer, file: Path, count: int, acks: Acks, timeline: Timeline) -> None:
    """Send small groups of records over STREAM_S, and note when each is acknowledged."""

    async def note(delivery: Delivery) -> None:
        await delivery
        acks.note(timeline.now_s())

    per_step = max(1, int(count * STEP_S / STREAM_S))
    sent = 0
    async with asyncio.TaskGroup() as noting:
        async for record in records_of(file):
            noting.create_task(note(await producer.send(TOPIC, record, partition=0)))
            sent += 1
            if sent % per_step == 0:
                await asyncio.sleep(STEP_S)


async def _read(consumer: Consumer, count: int) -> Content:
    consumer.assign(await consumer.partitions_of(TOPIC))
    counter, consumed = ContentCounter(), 0
    while consumed < count:
        records = await consumer.poll(timeout_s=READ_MAX_WAIT_S)
        if not records:
            raise LocalClusterError(f"no record arrived for {READ_MAX_WAIT_S:g} s after {consumed} of {count}")
        for record in records:
            counter.add(record.value or b"")
        consumed += len(records)
    return counter.content()
