"""A program under test beside a simulated cluster: it can be paused, and everything that it is told is noted."""

import asyncio
import logging
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import asynccontextmanager
from contextvars import copy_context
from queue import SimpleQueue
from unittest.mock import patch

import ottla
from ottla.client.blocking.background_loop import BackgroundLoop
from ottla.simulator.cluster import SimCluster, until
from ottla.test_cluster.pausable_loop import NODE
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.groups import create_offsets_topic
from tests.simulation.messages.readers import stub_of
from tests.support.small_cluster import REPLICATED

PROGRAM = 100
"""The id by which the event loop pauses the program, as it does a node."""


class Stage(logging.Handler):
    """The cluster, and what the program has been told."""

    def __init__(self, cluster, capsys):
        super().__init__(logging.WARNING)
        self.cluster = cluster
        self.bootstrap = connect_clients(cluster)
        self.admin = ottla.Admin(self.bootstrap)
        self._capsys = capsys
        self._rng = cluster.stream("program")
        self._told = []

    def stub(self):
        return stub_of(self.cluster, self._rng.choice(self.cluster.ids))

    async def create_topic(self, name=TOPIC, partitions=2):
        await self.admin.create_topic(name, partitions=partitions, configs={"retention.ms": "-1"})
        await until(lambda: all(each.image.topic(name) for each in self.cluster.brokers()), 10, "the topic")

    async def records(self, topic=TOPIC):
        """Return the committed records."""
        async with ottla.Consumer(self.bootstrap) as consumer:
            consumer.assign(await consumer.partitions_of(topic))
            return [record async for record in consumer.until_end()]

    def start(self, tasks, work):
        context = copy_context()
        context.run(NODE.set, PROGRAM)
        return tasks.create_task(work, context=context)

    def tell(self, message):
        self._told.append(str(message))

    def emit(self, record):
        if NODE.get(None) == PROGRAM:
            self.tell(record.getMessage())

    @property
    def told(self):
        """The program's errors, warnings and lines on standard error."""
        self._told += self._capsys.readouterr().err.splitlines()
        return self._told


@asynccontextmanager
async def staged(seed, capsys):
    cluster = SimCluster(seed, lag_time_max_ms=10_000)
    cluster.static |= REPLICATED
    await cluster.found()
    await until(lambda: all(node.serves for node in cluster.nodes), 30, "all nodes")
    await create_offsets_topic(cluster)
    stage = Stage(cluster, capsys)
    try:
        with patch.object(logging.getLogger("ottla"), "handlers", [stage]):
            async with stage.admin:
                await stage.create_topic()
                yield stage
    finally:
        await cluster.stop()


async def run_blocking(function):
    """Run a function that uses `ottla.sync`. Its thread and the event loop take turns, so the time stays virtual."""
    calls, loop = SimpleQueue(), asyncio.get_running_loop()

    def call(_, work):
        calls.put((work, outcome := Future()))
        return outcome.result()

    with patch.multiple(BackgroundLoop, run_blocking=call, loop=loop), ThreadPoolExecutor(1) as thread:
        result = thread.submit(function)
        result.add_done_callback(lambda _: calls.put(None))
        for work, outcome in iter(calls.get, None):
            try:
                outcome.set_result(await work)
            except BaseException as error:  # noqa: BLE001 - the thread raises it
                outcome.set_exception(error)
        return result.result()
