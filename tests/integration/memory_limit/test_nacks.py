"""Nodes with the smallest memory limit survive workers that nack everything, as they do while a database is down."""

import asyncio
import os
import random
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import grpc.aio
import psutil
import pytest

from ottla import Admin, Producer
from ottla.cluster.node.pid_file import write_pid_file
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc as rpc
from tests.needs import find_memory_cgroup

# Both cases run at the same time, so six busy nodes share two cores. `STEP_S` limits each step.
pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("memory-cgroups"), pytest.mark.timeout(1800)]

LIMIT_BYTES = 256 << 20
TOPIC, DELAY_MS = "jobs", 10_000
RECORDS_PER_KEY = 2
MIN_NACKED = 5000
STEP_S = 600.0
STALL = "a group gets no new records"


class LimitedNodes:
    """Three node processes, each in a control group of its own."""

    def __init__(self, folder: Path) -> None:
        self.cluster = LocalCluster.init(folder, base_port=free_base_port(3, random.Random()))
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._cgroups = {
            node_id: Path(find_memory_cgroup(), f"ottla-test-{os.getpid()}-{node_id}") for node_id in (1, 2, 3)
        }
        self.peak_mb = 0
        for cgroup in self._cgroups.values():
            cgroup.mkdir()
            (limit,) = (path for name in ("memory.max", "memory.limit_in_bytes") if (path := cgroup / name).exists())
            limit.write_text(str(LIMIT_BYTES))

    async def start(self) -> None:
        for node in self.cluster.nodes:
            enter = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(self._cgroups[node.node_id])]
            server = [sys.executable, "-m", "ottla", "server", "--config", str(node.config)]
            with node.log.open("ab") as log:
                process = self._processes[node.node_id] = subprocess.Popen([*enter, *server], stdout=log, stderr=log)  # noqa: ASYNC220
            write_pid_file(node.pid_file, process.pid)
        await self.cluster.wait_serving(list(self._processes))

    def kill(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()

    def remove(self) -> None:
        self.kill()
        for cgroup in self._cgroups.values():
            cgroup.rmdir()

    async def until(self, condition: Callable[[], object], step: str) -> None:
        """Wait for a condition. Raises AssertionError if a node ends meanwhile."""
        async with asyncio.timeout(STEP_S):
            while not condition():
                for node_id, process in self._processes.items():
                    assert process.poll() is None, f"node {node_id} has ended during the step {step!r}"
                    self.peak_mb = max(self.peak_mb, psutil.Process(process.pid).memory_info().rss >> 20)
                await asyncio.sleep(0.2)
        print(f"{step}: at most {self.peak_mb} MB so far")


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[LimitedNodes]:
    limited = LimitedNodes(tmp_path / "cluster")
    yield limited
    limited.remove()


class Worker:
    """The only member of a group. It reconnects to `address` whenever its stream ends."""

    def __init__(self, group: str, address: str) -> None:
        self.group = group
        self.address = address
        self.is_database_up = False
        self.nacked: set[int] = set()
        self.acknowledged: set[int] = set()

    async def consume(self) -> None:
        subscription = pb.Subscription(group=self.group, topics=[TOPIC], start=pb.START_POSITION_EARLIEST)
        while True:
            address = self.address
            with suppress(grpc.RpcError, asyncio.InvalidStateError):
                async with grpc.aio.insecure_channel(address) as channel:
                    stream = rpc.MessagingServiceStub(channel).Consume()
                    await stream.write(pb.ConsumeRequest(subscribe=subscription))
                    async for response in stream:
                        if self.address != address:
                            break
                        if response.records:
                            await stream.write(self._settle(response))
            await asyncio.sleep(0.2)

    def _settle(self, response: pb.ConsumeResponse) -> pb.ConsumeRequest:
        numbers = [int(received.record.value[:10]) for received in response.records]
        ack_ids = [received.ack_id for received in response.records]
        for number in numbers:
            assert number % RECORDS_PER_KEY == 0 or number - 1 in self.acknowledged, f"{number} has overtaken its key"
        if self.is_database_up:
            self.acknowledged.update(numbers)
            return pb.ConsumeRequest(ack=ack_ids)
        self.nacked.update(numbers)
        return pb.ConsumeRequest(nack=[pb.Nack(ack_id=ack_id, delay_ms=DELAY_MS) for ack_id in ack_ids])


async def fill(bootstrap: str, records: int, partitions: int, value_bytes: int) -> None:
    async with Admin(bootstrap) as admin, Producer(bootstrap, linger_ms=50) as producer:
        await admin.create_topic(TOPIC, partitions=partitions, replication_factor=3)
        for number in range(records):
            await producer.send(TOPIC, (b"%10d" % number).ljust(value_bytes), key=b"%d" % (number // RECORDS_PER_KEY))


@pytest.mark.parametrize(("records", "partitions", "value_bytes"), [(1_000_000, 24, 10), (20_000, 120, 10_000)])
async def test_nodes_survive_nacks_a_restart_and_the_move_of_all_workers(
    nodes: LimitedNodes, records: int, partitions: int, value_bytes: int
) -> None:
    await nodes.start()
    await fill(nodes.cluster.bootstrap, records, partitions, value_bytes)
    workers = [Worker(f"group{node.node_id}", node.grpc) for node in nodes.cluster.nodes]

    async def nack_all_again(step: str) -> None:
        before = {worker: len(worker.nacked) for worker in workers}
        for worker in workers:
            worker.nacked.clear()
        # Records whose copies were not yet written when a stream ended count as new ones, and may have to wait.
        await nodes.until(lambda: all(len(worker.nacked) >= 0.9 * before[worker] for worker in workers), step)

    async with asyncio.TaskGroup() as tasks:
        consuming = [tasks.create_task(worker.consume()) for worker in workers]
        await nodes.until(lambda: all(len(worker.nacked) >= MIN_NACKED for worker in workers), "first nacks")
        await nodes.until(lambda: all(STALL in node.log.read_text() for node in nodes.cluster.nodes), "full budget")
        await nack_all_again("retries")
        nodes.kill()
        await nodes.start()
        await nack_all_again("restart")
        for worker in workers:
            worker.address = workers[0].address
        await nack_all_again("move")
        for worker in workers:
            worker.is_database_up = True
        await nodes.until(lambda: all(len(worker.acknowledged) == records for worker in workers), "acknowledgements")
        for task in consuming:
            task.cancel()
