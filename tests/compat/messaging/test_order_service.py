"""An order service in Go, Node and Java behind nginx and haproxy, while nodes and workers die one after the other.

Its programs are those of examples/grpc. `OTTLA_TEST_SCALE=10` brings a hundred faults.
"""

import asyncio
import random
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import cycle
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from typing import NamedTuple, Self

import pytest

from ottla import Admin
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.compat.messaging.programs import GROUP, Programs, Worker, build, numbers_by_key, publishing, received
from tests.compat.proxies.running import running
from tests.support.load_balancers import shown
from tests.support.seeds import scaled
from tests.support.three_nodes import ottla, three_nodes
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("nginx", "haproxy", "go", "node", "java")]

TOPIC = "orders"
FAULTS = scaled(10)
A_SETTLING = 10
"""The number of faults between two checks that all records have been processed."""
SILENCE_S = 60.0
PROGRESS = 20
"""The number of new records that must arrive before the next fault."""


class Publishers:
    """Runs the publishers in turn, through each proxy in turn. Each run sends 100 records."""

    def __init__(self, programs: Sequence[Programs], addresses: Sequence[str]) -> None:
        self._turns = cycle([(each, address) for address in addresses for each in programs])
        self._may_send, self._stopped = threading.Event(), threading.Event()
        self._at_rest = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self.runs = 0
        self.failure: BaseException | None = None

    def __enter__(self) -> Self:
        self._may_send.set()
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._may_send.set()
        self._thread.join()

    def _run(self) -> None:
        try:
            while not self._stopped.is_set():
                if not self._may_send.is_set():
                    self._at_rest.set()
                    self._may_send.wait()
                    self._at_rest.clear()
                    continue
                programs, address = next(self._turns)
                with publishing(programs, [address, TOPIC]):
                    pass
                self.runs += 1
        except BaseException as error:
            self.failure = error
            self._at_rest.set()
            raise

    @contextmanager
    def resting(self) -> Iterator[None]:
        """Pause the publishers for the duration of the block."""
        self._may_send.clear()
        assert self._at_rest.wait(2 * LIMIT_S)
        assert self.failure is None
        yield
        self._at_rest.clear()
        self._may_send.set()


class Service(NamedTuple):
    """The cluster, workers and publishers that the faults act on."""

    cluster: LocalCluster
    workers: list[tuple[Worker, Programs, str]]
    publishers: Publishers
    output: Path
    rng: random.Random

    def begin(self, programs: Programs, address: str) -> None:
        """Start another worker."""
        self.workers.append((Worker(programs, [address, TOPIC], self.output), programs, address))

    def a_node(self) -> int:
        """Choose the node for the next fault."""
        return self.rng.choice((1, 2, 3))

    def serving(self, node_id: int) -> None:
        """Wait for a node."""
        asyncio.run(self.cluster.wait_serving([node_id]))

    def restart(self, node_id: int) -> None:
        """Stop a node gracefully, and start it again."""
        self.cluster.stop(node_id)
        self.cluster.start(node_id)
        self.serving(node_id)

    def until(self, condition: Callable[[], bool], what: str) -> None:
        """Wait for a condition. On a timeout, raises AssertionError with the workers' error output."""
        ends_s = time.monotonic() + LIMIT_S
        while not condition():
            assert self.publishers.failure is None
            errors = self.output.with_suffix(".errors").read_text("utf-8")[-2000:]
            assert time.monotonic() < ends_s, f"{what}: {errors}"
            time.sleep(0.1)

    def goes_on(self) -> None:
        """Wait for new records."""
        before = len(set(received(self.output)))
        self.until(lambda: len(set(received(self.output))) >= before + PROGRESS, "new records")

    def settle(self) -> list[tuple[str, ...]]:
        """Wait until the group has committed all published records. Returns the deliveries so far."""

        async def kept() -> int:
            async with Admin(self.cluster.bootstrap) as admin:
                found = await admin.group_offsets(GROUP)
            return sum(each.offset for each in found.values() if each is not None)

        published = 100 * self.publishers.runs
        self.until(lambda: asyncio.run(kept()) == published, f"{published} records are done")
        return received(self.output)


def kill_node(service: Service) -> None:
    node = service.a_node()
    service.cluster.kill(node)
    service.goes_on()
    service.cluster.start(node)
    service.serving(node)


def pause_node(service: Service) -> None:
    node = service.a_node()
    service.cluster.pause(node)
    service.goes_on()
    service.cluster.resume(node)
    service.serving(node)


def stop_node(service: Service) -> None:
    service.restart(service.a_node())


def kill_worker(service: Service) -> None:
    worker, programs, address = service.workers.pop(0)
    worker.kill()
    service.begin(programs, address)


def pause_worker(service: Service) -> None:
    worker, _, _ = service.rng.choice(service.workers)
    worker.process.send_signal(SIGSTOP)
    time.sleep(service.rng.uniform(0.1, 3.0))
    worker.process.send_signal(SIGCONT)


def restart_all(service: Service) -> None:
    for node in (1, 2, 3):
        service.restart(node)


def say_nothing(service: Service) -> None:
    with service.publishers.resting():
        time.sleep(SILENCE_S)


USUAL = (kill_node, pause_node, stop_node, kill_worker, pause_worker)


@contextmanager
def serving(folder: Path) -> Iterator[Service]:
    """Run three nodes, two proxies, and a worker in each language behind each proxy."""
    programs = [build(language, folder / language) for language in ("go", "node", "java")]
    output = folder / "lines"
    with ExitStack() as ending:
        cluster = ending.enter_context(three_nodes(folder / "cluster"))
        create = ("topics", "create", TOPIC, "--partitions", "3", "--replication-factor", "3")
        ottla(cluster, *create)
        addresses = []
        for proxy in ("nginx", "haproxy"):
            home, port = folder / proxy, free_base_port(1, random.Random()) + 1
            home.mkdir()
            ending.enter_context(running(proxy, shown(proxy, cluster, port), port, home))
            addresses.append(f"127.0.0.1:{port}")
        publishers = Publishers(programs, addresses)
        service = Service(cluster, [], publishers, output, random.Random(FAULTS))
        try:
            for number, each in enumerate(programs):
                service.begin(each, addresses[number % 2])
            with publishers:
                yield service
        finally:
            for worker, _, _ in service.workers:
                worker.kill()


def test_orders_are_neither_lost_nor_doubled(tmp_path: Path) -> None:
    settled: list[tuple[str, ...]] = []
    with serving(tmp_path) as service:
        service.goes_on()
        for number in range(FAULTS):
            fault = service.rng.choice(USUAL)
            if number % 50 == 9:
                fault = restart_all
            elif number % 100 == 19:
                fault = say_nothing
            fault(service)
            service.goes_on()
            if (number + 1) % A_SETTLING == 0:
                with service.publishers.resting():
                    lines = service.settle()
                again = set(settled) & set(lines[len(settled) :])
                assert not again, f"what was kept came again after {fault.__name__}: {again}"
                settled = lines
        with service.publishers.resting():
            settled = service.settle()
    runs = service.publishers.runs
    assert numbers_by_key(settled) == {f"customer-{key}": [*range(key, 100, 10)] * runs for key in range(10)}
