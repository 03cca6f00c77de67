"""Measures whether failovers and restarts take longer once the logs are old: `python -m benchmarks.old_logs`.

It needs an idle machine, a quarter of an hour, and four times --megabytes in the temporary folder. Each figure is
measured with new logs and with old ones, on three nodes. An old log has a batch with its own request id for each record
of 100 bytes, as `Publish` writes them. One node leads all partitions.

  start                    From the start of that node's process until it is ready. Before the kill, it appends nearly
                           as many batches as it tolerates without a checkpoint.
  longest acknowledgement  The slowest of 300 `Publish` calls per second, with its retries, from the end of the leader
                           until it leads again. The calls go to the other two nodes.
  truncations              How many replicas were truncated meanwhile. With none, the row above says little about old
                           logs: use more --rounds.
  failover                 The longest time between two acknowledgements of a Kafka producer, as in `make compare`.
  longest commit           The slowest commit of a group whose coordinator is killed, and later takes the group back.

A truncation begins a new segment. So each round takes another node, and each kind of failure gets a new cluster.

To try it quickly: --megabytes 20 --partitions 3 --before-kill 5000 --commits 5000 --rounds 1
"""

import argparse
import asyncio
import itertools
import os
import statistics
import tempfile
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

import grpc
from confluent_kafka import Consumer, KafkaException, TopicPartition
from grpc_health.v1 import health_pb2, health_pb2_grpc

from benchmarks.aged_logs import TOPIC, VALUE, AgedLogs, write_aged_logs
from benchmarks.clusters import TIMEOUT_S, ProcessCluster, ottla_cluster
from benchmarks.compare import progress
from benchmarks.workloads import REPLICAS, gap_after_kill
from ottla.client.admin import Admin
from ottla.client.errors import ClientError
from ottla.cluster.replication.checkpoint_choice import RECOVERY_COST_MAX
from ottla.common.wording import counted
from ottla.local.cluster import LocalCluster
from ottla.storage import log_checkpoint
from ottla.storage.real_disk import RealDisk
from ottla.v1 import messaging_pb2, messaging_pb2_grpc
from ottla.v1.log_pb2 import Record

NODE_IDS = tuple(range(1, REPLICAS + 1))
GROUP, OFFSETS_TOPIC = "readers", "__consumer_offsets"
PUBLISH_RATE = 300
STEADY_S = 1.0
"""How long a client is timed before a failure, and after each change."""
POLL_S = RETRY_S = 0.02
COMMITTERS = 100
"""A node handles the commits of a connection one at a time, so only many connections share a sync."""
COMMITS_PER_REPORT = 50_000

Column = dict[str, str]
"""The cells of the new logs or of the old ones, by the names of their rows."""


async def until(condition: Callable[[], Awaitable[bool]], failure: str) -> None:
    """Raise TimeoutError with the text `failure` if the condition stays false, or the cluster does not answer."""
    deadline_s = time.perf_counter() + TIMEOUT_S
    while time.perf_counter() < deadline_s:
        with suppress(ClientError, grpc.aio.AioRpcError):
            if await condition():
                return
        await asyncio.sleep(POLL_S)
    raise TimeoutError(f"{failure} after {TIMEOUT_S:g} s")


class Cluster:
    """Three nodes with the topic TOPIC."""

    def __init__(self, processes: ProcessCluster, admin: Admin, partitions: int) -> None:
        self.processes = processes
        self.admin = admin
        self.partitions = partitions
        self._local = LocalCluster(processes.folder)

    def channel(self, node_id: int) -> grpc.aio.Channel:
        """Return a new channel to a node."""
        return self._local.admin_channel(self._local.node(node_id))

    def data_directory(self, node_id: int) -> Path:
        """Return the folder with a node's logs."""
        return Path(self._local.node(node_id).settings()["log.dir"])

    async def start(self, node_id: int) -> float:
        """Start a node, and return the seconds until it is ready."""

        async def is_ready() -> bool:
            # A channel that has failed would wait before it connects again.
            async with self.channel(node_id) as channel:
                stub: Any = health_pb2_grpc.HealthStub(channel)
                response = await stub.Check(health_pb2.HealthCheckRequest())
            return bool(response.status == health_pb2.HealthCheckResponse.SERVING)

        await asyncio.to_thread(self.processes.start_node, node_id)
        began_s = time.perf_counter()
        await until(is_ready, f"node {node_id} is not ready")
        return time.perf_counter() - began_s

    async def end(self, node_id: int, *, kill: bool) -> None:
        """Kill a node, or stop it cleanly."""
        if kill:
            self.processes.kill_node(node_id)
        await asyncio.to_thread(self.processes.stop_nodes, node_id)

    async def prefer(self, node_id: int) -> None:
        """Make a node the leader of all partitions of TOPIC."""
        replicas = [node_id, *_others(node_id)]
        await self.admin.reassign_many({(TOPIC, partition): replicas for partition in range(self.partitions)})
        await self.settle(TOPIC)

    async def settle(self, topic: str) -> None:
        """Wait until all replicas are in sync and the preferred ones lead. The controller would wait some seconds."""

        async def is_settled() -> bool:
            partitions = (await self.admin.topics([topic], catch_up=True))[0].partitions
            if not partitions or any(len(partition.isr) < REPLICAS for partition in partitions):
                return False
            misplaced = [(topic, state.partition) for state in partitions if state.leader_id != state.replicas[0]]
            if misplaced:
                await self.admin.elect_leaders(misplaced)
            return not misplaced

        await until(is_settled, f"{topic} is not in sync with its preferred leaders")

    async def end_offsets(self, node_id: int) -> list[int]:
        """Return the end offsets of a node's replicas of TOPIC."""
        return [replica.log_end_offset for replica in (await self.admin.log_dir(node_id, [TOPIC])).replicas]

    async def wait_for_logs(self, end_offset: int) -> None:
        """Wait until each replica of TOPIC is in sync and ends at this offset."""

        async def have_logs() -> bool:
            return all([await self.end_offsets(node_id) == [end_offset] * self.partitions for node_id in NODE_IDS])

        await self.settle(TOPIC)
        await until(have_logs, f"not all replicas end at offset {end_offset}")

    async def records_after_checkpoints(self, node_id: int) -> int:
        """Return how many records of TOPIC a node would have to read after a kill."""
        with closing(RealDisk(self.data_directory(node_id))) as disk:
            checkpoints = (log_checkpoint.load(disk, f"{TOPIC}-{partition}") for partition in range(self.partitions))
            covered = sum(checkpoint.recovery_point for checkpoint in checkpoints if checkpoint)
        return sum(await self.end_offsets(node_id)) - covered

    def truncations(self) -> int:
        """Return how many truncations the nodes have logged."""
        return sum(self.processes.log_file(node_id).read_bytes().count(b"truncating a replica") for node_id in NODE_IDS)


def _others(node_id: int) -> list[int]:
    return [other for other in NODE_IDS if other != node_id]


@asynccontextmanager
async def running_cluster(partitions: int, aged: AgedLogs | None = None) -> AsyncIterator[Cluster]:
    """Yield a new cluster in which node 1 leads all partitions. They are empty, or copies of the aged logs."""
    with (
        tempfile.TemporaryDirectory(prefix="ottla-old-") as folder,
        closing(ottla_cluster(Path(folder), REPLICAS)) as processes,
    ):
        await asyncio.to_thread(processes.start)
        async with Admin(LocalCluster(processes.folder).bootstrap) as admin:
            cluster = Cluster(processes, admin, partitions)
            await admin.create_topic(TOPIC, assignments=[NODE_IDS] * partitions)
            await cluster.wait_for_logs(0)
            if aged is not None:
                await _replace_logs(cluster, aged)
            yield cluster
            if aged is not None and not aged.remembers_requests:
                progress("warning: this machine was so slow that some request ids of the old logs may have expired")


async def _replace_logs(cluster: Cluster, aged: AgedLogs) -> None:
    progress("  copying the old logs to a new cluster")
    await asyncio.to_thread(cluster.processes.stop_nodes, *NODE_IDS)
    for node_id in NODE_IDS:
        aged.copy_to(cluster.data_directory(node_id))
    # Otherwise the nodes' first syncs would wait for the copies.
    os.sync()
    await asyncio.gather(*map(cluster.start, NODE_IDS))
    await cluster.wait_for_logs(aged.end_offset)


def _request(partition: int) -> messaging_pb2.PublishRequest:
    records = [Record(value=VALUE)]
    return messaging_pb2.PublishRequest(topic=TOPIC, partition=partition, records=records, request_id=uuid.uuid4().hex)


async def _publish_quickly(cluster: Cluster, node_id: int, records: int) -> None:
    partitions = (number % cluster.partitions for number in range(records))
    requests = (messaging_pb2.StreamPublishRequest(publish=_request(partition)) for partition in partitions)
    async with cluster.channel(node_id) as channel:
        async for _ in messaging_pb2_grpc.MessagingServiceStub(channel).StreamPublish(requests):
            pass


async def measure_starts(cluster: Cluster, before_kill: int) -> Column:
    """Time a start of the leader after a kill, and one after a clean stop."""
    leader = NODE_IDS[0]
    progress(f"  publishing {before_kill:,} records, then timing two starts")
    await _publish_quickly(cluster, leader, before_kill)
    # A node also takes a checkpoint soon after its leader epoch has changed.
    if (missing := before_kill - await cluster.records_after_checkpoints(leader)) > 0:
        await _publish_quickly(cluster, leader, missing)
    column = {"batches after the last checkpoints at the kill": f"{await cluster.records_after_checkpoints(leader):,}"}
    for name, kill in (("a kill", True), ("a clean stop", False)):
        await cluster.end(leader, kill=kill)
        column[f"start after {name}, s"] = f"{await cluster.start(leader):.2f}"
        await cluster.settle(TOPIC)
    return column


@asynccontextmanager
async def _timed_publishing(cluster: Cluster, node_ids: Sequence[int]) -> AsyncIterator[list[float]]:
    """Publish at PUBLISH_RATE through these nodes. The list has the seconds of all calls once the block has ended."""
    waits_s: list[float] = []

    async def publish(number: int) -> None:
        began_s, request = time.perf_counter(), _request(number // len(stubs) % cluster.partitions)
        for attempt in itertools.count(number):
            try:
                await stubs[attempt % len(stubs)].Publish(request, timeout=TIMEOUT_S)
                break
            except grpc.aio.AioRpcError as error:
                if error.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.RESOURCE_EXHAUSTED):
                    raise
            await asyncio.sleep(RETRY_S)
        waits_s.append(time.perf_counter() - began_s)

    async def publish_steadily() -> None:
        began_s = time.perf_counter()
        for number in itertools.count():
            await asyncio.sleep(began_s + number / PUBLISH_RATE - time.perf_counter())
            tasks.create_task(publish(number))

    async with AsyncExitStack() as channels, asyncio.TaskGroup() as tasks:
        opened = [await channels.enter_async_context(cluster.channel(node_id)) for node_id in node_ids]
        stubs = [messaging_pb2_grpc.MessagingServiceStub(channel) for channel in opened]
        publishing = tasks.create_task(publish_steadily())
        yield waits_s
        publishing.cancel()


async def measure_restarts(cluster: Cluster, rounds: int, *, kill: bool) -> Column:
    """Time `Publish` while the leader ends, starts, and leads again."""
    name, longest_s, truncations = "is killed" if kill else "is stopped", [], cluster.truncations()
    for leader in itertools.islice(itertools.cycle(NODE_IDS), rounds):
        await cluster.prefer(leader)
        async with _timed_publishing(cluster, _others(leader)) as waits_s:
            await asyncio.sleep(STEADY_S)
            waits_s.clear()
            await cluster.end(leader, kill=kill)
            await cluster.start(leader)
            await cluster.settle(TOPIC)
            await asyncio.sleep(STEADY_S)
        longest_s.append(max(waits_s))
        progress(f"  node {leader} {name} and returns: {longest_s[-1]:.3f} s")
    return {
        f"longest acknowledgement while the leader {name} and returns, s": _median_and_worst(longest_s),
        f"truncations while the leader {name} and returns": str(cluster.truncations() - truncations),
    }


async def measure_failovers(cluster: Cluster, rounds: int) -> Column:
    """Time the gap of a Kafka producer after a kill of the leader. The topic must have one partition."""
    gaps_s = []
    for leader in itertools.islice(itertools.cycle(NODE_IDS), rounds):
        await cluster.prefer(leader)
        gaps_s.append(await asyncio.to_thread(gap_after_kill, cluster.processes, TOPIC, leader))
        progress(f"  failover from node {leader}: {gaps_s[-1]:.3f} s")
    return {"failover after the leader is killed, s": _median_and_worst(gaps_s)}


async def measure_topic(partitions: int, aged: AgedLogs | None, rounds: int, before_kill: int) -> Column:
    """Measure all rows about a topic."""
    progress(f"{'new' if aged is None else 'old'} logs, partitions: {partitions}")
    column = {"batches at the beginning": f"{0 if aged is None else aged.end_offset * partitions:,}"}
    async with running_cluster(partitions, aged) as cluster:
        column |= await measure_starts(cluster, before_kill)
        column |= await measure_restarts(cluster, rounds, kill=False)
    async with running_cluster(partitions, aged) as cluster:
        column |= await measure_restarts(cluster, rounds, kill=True)
    if partitions == 1:
        async with running_cluster(partitions, aged) as cluster:
            column |= await measure_failovers(cluster, rounds)
    return column


def _consumer(cluster: Cluster) -> Consumer:
    retries = {"retry.backoff.ms": 20, "retry.backoff.max.ms": 200}
    return Consumer({**cluster.processes.client_settings, "group.id": GROUP, "enable.auto.commit": False, **retries})


def age_group(cluster: Cluster, commits: int) -> None:
    """Make real commits, so that the coordinator's log rolls and is compacted meanwhile. Raises KafkaException."""

    def commit_share(committer: int) -> None:
        with closing(_consumer(cluster)) as consumer:
            for offset in range(committer, commits, COMMITTERS):
                consumer.commit(offsets=[TopicPartition(TOPIC, 0, offset)], asynchronous=False)
                if offset % COMMITS_PER_REPORT == 0:
                    progress(f"  {offset:,} of {commits:,} commits")

    with ThreadPoolExecutor(COMMITTERS) as pool:
        list(pool.map(commit_share, range(COMMITTERS)))
    progress(f"  all {commits:,} commits")


async def _commit(consumer: Consumer) -> float:
    """Return the seconds until a commit has succeeded."""

    async def succeeds() -> bool:
        with suppress(KafkaException):
            await asyncio.to_thread(partial(consumer.commit, offsets=[TopicPartition(TOPIC, 0, 0)], asynchronous=False))
            return True
        return False

    began_s = time.perf_counter()
    await until(succeeds, "the group cannot commit")
    return time.perf_counter() - began_s


async def _longest_commit(consumer: Consumer, change: Awaitable[None]) -> float:
    """Commit again and again, during a change and for STEADY_S after it. Returns the seconds of the slowest commit."""

    async def change_and_go_on() -> None:
        await change
        await asyncio.sleep(STEADY_S)

    longest_s = 0.0
    async with asyncio.TaskGroup() as tasks:
        changing = tasks.create_task(change_and_go_on())
        while not changing.done():
            longest_s = max(longest_s, await _commit(consumer))
            await asyncio.sleep(POLL_S)
    return longest_s


async def measure_coordinator(cluster: Cluster, consumer: Consumer, rounds: int) -> Column:
    """Time commits while the group's coordinator is killed, and while it takes the group back."""

    async def take_back(node_id: int) -> None:
        await cluster.start(node_id)
        await cluster.settle(OFFSETS_TOPIC)

    killed_s, back_s = [], []
    for _ in range(rounds):
        await cluster.settle(OFFSETS_TOPIC)
        # librdkafka asks for the coordinator only once a second, and it may just have done so.
        await _longest_commit(consumer, asyncio.sleep(STEADY_S))
        coordinator = await cluster.admin.coordinator(GROUP)
        killed_s.append(await _longest_commit(consumer, cluster.end(coordinator, kill=True)))
        back_s.append(await _longest_commit(consumer, take_back(coordinator)))
        progress(f"  coordinator {coordinator} is killed: {killed_s[-1]:.3f} s, and returns: {back_s[-1]:.3f} s")
    return {
        "longest commit after the coordinator is killed, s": _median_and_worst(killed_s),
        "longest commit when it takes the group back, s": _median_and_worst(back_s),
    }


async def measure_group(commits: int, rounds: int) -> tuple[Column, Column]:
    """Measure the rows about a group, before and after its commits."""
    progress("a group")
    async with running_cluster(1) as cluster:
        with closing(_consumer(cluster)) as consumer:
            # The first commit creates OFFSETS_TOPIC.
            await _commit(consumer)
            new = await measure_coordinator(cluster, consumer, rounds)
            await asyncio.to_thread(age_group, cluster, commits)
            return new, await measure_coordinator(cluster, consumer, rounds)


def _median_and_worst(seconds: Sequence[float]) -> str:
    return f"{statistics.median(seconds):.3f} / {max(seconds):.3f}"


def print_table(title: str, new: Column, old: Column) -> None:
    """Print a Markdown table."""
    rows = (f"| {name} | {new[name]} | {old[name]} |" for name in new)
    print(f"| {title} | new log | old log |", "| --- " * 3 + "|", *rows, "", sep="\n", flush=True)


async def measure_all(options: argparse.Namespace) -> None:
    """Print each table as soon as it is measured."""
    print(f"Two figures in a cell are the median and the worst of the rounds ({options.rounds}).\n", flush=True)
    for partitions in options.partitions:
        measure = partial(measure_topic, partitions, rounds=options.rounds, before_kill=options.before_kill)
        new = await measure(None)
        with tempfile.TemporaryDirectory(prefix="ottla-old-") as folder:
            old = await measure(await asyncio.to_thread(write_aged_logs, Path(folder), partitions, options.megabytes))
        print_table(f"{options.megabytes:,g} MB in {counted(partitions, 'partition')}", new, old)
    if options.commits:
        print_table(f"a group with {options.commits:,} commits", *await measure_group(options.commits, options.rounds))


def main() -> None:
    """Measure, and print the tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--megabytes", type=float, default=1000, help="the size of all old partitions together; default: 1000")
    add("--partitions", type=int, nargs="*", default=[1, 30], help="a table for each number, or none; default: 1 30")
    add("--commits", type=int, default=400_000, help="those of the old group, or 0 for no table; default: 400000")
    add("--rounds", type=int, default=REPLICAS, help="failures of each kind; default: %(default)s, one for each node")
    add(
        "--before-kill",
        type=int,
        default=RECOVERY_COST_MAX * 9 // 10,
        metavar="BATCHES",
        help=f"published before the timed start; at {RECOVERY_COST_MAX} a node takes checkpoints; default: %(default)s",
    )
    options = parser.parse_args()
    if min(options.megabytes, options.rounds, options.before_kill, *options.partitions) <= 0 or options.commits < 0:
        parser.error("the numbers must be positive; only --commits may be 0")
    asyncio.run(measure_all(options))


if __name__ == "__main__":
    main()
