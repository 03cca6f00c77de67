"""A producer of chaos tests, for tests that inject their faults by hand, and waits for leaders and replicas."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ottla import Admin
from ottla.chaos.checkers.log import check_log
from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.clients.recorded import ClientProgress, RecordedConsumer, RecordedProducer
from ottla.chaos.history import FinalRead, History
from ottla.chaos.recorder import HistoryRecorder
from tests.support.timeouts import LIMIT_S


class Load:
    """Sends records to partition 0. acked: the values that were acknowledged."""

    def __init__(self, bootstrap: str, topic: str, *, rate: int = 200, delivery_timeout_s: float = LIMIT_S) -> None:
        """rate: records a second."""
        self.topic = topic
        self._rate = rate
        self._setup = ClientSetup("grpc", bootstrap, topic, 1, "", topic, None, {}, 0, delivery_timeout_s)
        self._recorder = HistoryRecorder()
        self._producer = RecordedProducer("producer", self._setup, self._recorder)
        self.acked = self._producer.progress.values

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Send for the duration of the block. At its end, all sent records must be acknowledged."""
        stop = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._producer.produce(self._rate, stop))
            yield
            stop.set()
        assert self.acked
        assert not self._producer.progress.errors

    async def more_acks(self, count: int = 50) -> None:
        """Wait until `count` more records are acknowledged."""
        target = len(self.acked) + count
        async with asyncio.timeout(LIMIT_S):
            while len(self.acked) < target:  # noqa: ASYNC110 - the producer has no event
                await asyncio.sleep(0.005)

    async def check(self) -> None:
        """Read the partition, and check that every acknowledged record is at its offset, once and in order."""
        await RecordedConsumer("reader", self._setup, ClientProgress(), self._recorder).read_to_end(LIMIT_S)
        self._recorder.record(FinalRead(self._recorder.now(), "reader"))
        assert not [anomaly.text for anomaly in check_log(History(self._recorder.events))][:5]


async def leader(admin: Admin, topic: str) -> int:
    """Return the node that leads partition 0; waits for one."""
    async with asyncio.timeout(LIMIT_S):
        while True:
            found = (await admin.topics([topic]))[0].partitions[0].leader_id
            if found > 0:
                return found
            await asyncio.sleep(0.05)


async def full_isr(admin: Admin, topic: str) -> None:
    """Wait until every replica of every partition is in sync."""
    async with asyncio.timeout(LIMIT_S):
        while True:
            partitions = (await admin.topics([topic]))[0].partitions
            if all(len(each.isr) == len(each.replicas) for each in partitions):
                return
            await asyncio.sleep(0.05)
