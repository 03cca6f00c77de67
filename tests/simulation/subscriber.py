"""Subscription readers, like the gRPC listener's clients: they rely on pushed updates alone.

A client cannot tell a missed update from a late one, so these readers look into the broker.
"""

import asyncio

from ottla.chaos.history import PollOp
from ottla.chaos.recorder import HistoryRecorder
from ottla.cluster.node.broker import Broker
from ottla.cluster.services.fetch import FetchPosition
from ottla.cluster.services.subscriptions import FetchSubscriptions, PartitionUpdate
from ottla.records.stream import decode_batches
from ottla.simulator.cluster import SimCluster
from ottla.storage.disk_reads import BLOCKING
from tests.simulation.brokers import TOPIC, leader_of
from tests.support.callers import ANYBODY

MAX_BYTES = 4096
QUIET_S = 0.5
"""After this time without an update, a reader checks whether it has missed one."""
LATE_S = 0.2
"""Grace time for a recent update that may still be on its way."""


class Subscriber:
    """Reads one partition, and sometimes has no flow-control credit for a while."""

    def __init__(self, cluster: SimCluster, recorder: HistoryRecorder, partition: int) -> None:
        self._cluster = cluster
        self._recorder = recorder
        self._partition = partition
        self._offset = 0
        self._rng = cluster.stream(f"subscriber {partition}")

    async def run(self, stop: asyncio.Event) -> None:
        """Subscribe at the presumed leader until `stop` is set. Raises AssertionError if an update is missed."""
        while not stop.is_set():
            broker = leader_of(self._cluster, self._partition, self._rng)
            if broker is not None:
                await self._stay(broker, stop)
            await asyncio.sleep(self._rng.uniform(0.005, 0.05))

    async def _stay(self, broker: Broker, stop: asyncio.Event) -> None:
        """Read from one broker until the subscription ends or the node dies."""
        woken = asyncio.Event()
        subscriptions = FetchSubscriptions(ANYBODY, broker.fetch, woken.set)
        subscriptions.add(FetchPosition(TOPIC, self._partition, self._offset, -1, MAX_BYTES))
        while not stop.is_set():
            if self._rng.random() < 0.1:
                await asyncio.sleep(self._rng.uniform(0, 4.0))
            if self._is_gone(broker):
                return
            while subscriptions.ready:
                update = await subscriptions.take_update(MAX_BYTES)
                if update is not None and not self._took(update):
                    return
            woken.clear()
            try:
                async with asyncio.timeout(QUIET_S):
                    await woken.wait()
            except TimeoutError:
                await self._check_nothing_missed(broker, subscriptions)
        subscriptions.end_subscriptions()

    def _took(self, update: PartitionUpdate) -> bool:
        """Whether the subscription continues."""
        if update.result.error is not None:
            return False
        records = tuple(
            (self._partition, record.offset, (record.value or b"").decode())
            for record in decode_batches(update.result.batches)
            if record.offset >= self._offset
        )
        self._recorder.record(PollOp(self._recorder.now(), "subscriber", records))
        self._offset = max(self._offset, update.result.next_offset)
        return True

    def _is_gone(self, broker: Broker) -> bool:
        node = self._cluster.node(broker.node_id)
        return not node.alive or node.broker is not broker

    async def _check_nothing_missed(self, broker: Broker, subscriptions: FetchSubscriptions) -> None:
        request = FetchPosition(TOPIC, self._partition, self._offset, -1, MAX_BYTES)
        found = broker.fetch.read(ANYBODY, request, MAX_BYTES, reads=BLOCKING)
        if found.error is None and found.pending is None and not len(found.batches):
            return
        await asyncio.sleep(LATE_S)
        assert subscriptions.ready or self._is_gone(broker), (
            f"node {broker.node_id} does not tell its reader at {self._offset} of partition {self._partition}: "
            f"{found.error or f'records up to {found.next_offset}'}"
        )
