"""A controller that was paused must not mistake its own pause for the silence of other nodes."""

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest

from ottla.cluster.node.broker import Broker
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import Record
from ottla.kraft.metadata.requests import CreateTopics, FenceBroker, NewTopic, SettleBroker
from ottla.kraft.metadata.soft_state.broker_leases import BrokerLeases
from ottla.kraft.quorum_controller import QuorumController
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.loop import SimLoop, simulate
from tests.support.seeds import seeds

SESSION_MS = 1300


async def _serving(cluster: SimCluster) -> Broker:
    def active() -> list[Broker]:
        return [broker for broker in cluster.brokers() if broker.controller.active]

    await until(
        lambda: (
            len(cluster.brokers()) == 3
            and active()
            and all(broker.lease.unfenced.is_set() for broker in cluster.brokers())
            # The controller's disk may be the slowest, so the other brokers may apply the unfencing first.
            and not _fenced(active()[0])
        ),
        10,
        "three brokers that serve",
    )
    return active()[0]


def _fenced(broker: Broker) -> list[int]:
    return [each.node_id for each in broker.image.brokers.values() if each.fenced]


@pytest.mark.parametrize("seed", seeds(5))
@pytest.mark.virtual_time
async def test_no_broker_is_fenced_after_a_pause_of_all_nodes(seed: int) -> None:
    cluster = SimCluster(seed, broker_session_timeout_ms=SESSION_MS, controller_quorum_election_timeout_ms=5000)
    await cluster.found()
    controller = await _serving(cluster)
    epochs = {each.node_id: each.broker_epoch for each in controller.image.brokers.values()}
    loop = asyncio.get_running_loop()
    assert isinstance(loop, SimLoop)
    offset = controller.image.offset
    for _ in range(5):
        await asyncio.sleep(0.7)
        loop.hold_up(1.2 * SESSION_MS / 1000)
    await asyncio.sleep(2.0)
    assert controller.image.offset == offset, "somebody was fenced, and unfenced again"
    assert epochs == {each.node_id: each.broker_epoch for each in controller.image.brokers.values()}
    await cluster.stop()


@pytest.mark.virtual_time
async def test_a_broker_that_speaks_while_another_is_being_fenced_keeps_its_lease(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Two leases expire at once, and the change that fences the first broker takes longer than a heartbeat."""

    cluster = SimCluster(1)
    await cluster.found()
    controller = await _serving(cluster)
    others = [node_id for node_id in (1, 2, 3) if node_id != controller.node_id]
    fenced: list[int] = []
    settle, expired = QuorumController._update_partitions, BrokerLeases.expired
    applied = QuorumController._applied

    async def noting(self: QuorumController, request: FenceBroker | SettleBroker) -> None:
        if isinstance(request, FenceBroker):
            fenced.append(request.node_id)
        await settle(self, request)

    async def slow(self: QuorumController, proposed: Any) -> None:
        if fenced:
            await asyncio.sleep(1.0)
        await applied(self, proposed)

    def both_at_once(self: BrokerLeases, now_ms: int) -> list[int]:
        if fenced:
            return expired(self, now_ms)
        for node_id in others:
            self.forget(node_id)
        return others

    monkeypatch.setattr(QuorumController, "_update_partitions", noting)
    monkeypatch.setattr(QuorumController, "_applied", slow)
    monkeypatch.setattr(BrokerLeases, "expired", both_at_once)
    await until(lambda: bool(_fenced(controller)), 10, "a fenced broker")
    await asyncio.sleep(2.0)
    assert fenced == others[:1]
    await cluster.stop()


async def _with_many(cluster: SimCluster, *, partitions: int, replication_factor: int) -> tuple[Broker, int]:
    """Found the cluster and create a topic. Returns the controller, and another node that the test may kill."""
    await cluster.found()
    controller = await _serving(cluster)
    topic = NewTopic(name="many", partitions=partitions, replication_factor=replication_factor)
    await controller.controller.submit(CreateTopics(topics=(topic,)))
    return controller, next(each for each in (1, 2, 3) if each != controller.node_id)


def test_a_broker_that_dies_with_very_many_partitions_holds_nobody_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node that applies one change to thousands of partitions stops responding, and is considered dead."""
    sizes: list[int] = []
    ahead: list[int] = []
    propose = QuorumController._propose

    def counting(self: QuorumController, base: MetadataImage, batch: Sequence[Record], offset: int) -> Any:
        sizes.append(len(batch))
        ahead.append(offset - controllers[0].image.offset - 1)
        return propose(self, base, batch, offset)

    controllers: list[Broker] = []

    async def run() -> None:
        cluster = SimCluster(1)
        controller, dies = await _with_many(cluster, partitions=1200, replication_factor=3)
        controllers.append(controller)
        monkeypatch.setattr(QuorumController, "_propose", counting)
        await cluster.node(dies).kill()
        await until(lambda: not _in_isrs(controller.image, dies), 10, "the end of its fencing")
        assert sum(sizes) >= 1200
        assert max(sizes) <= 501
        # The next change is proposed while a majority is still writing the previous one.
        assert max(ahead) == 1
        await cluster.stop()

    simulate(run())


@pytest.mark.level("ci")
def test_a_new_incarnation_does_not_inherit_isr_membership(monkeypatch: pytest.MonkeyPatch) -> None:
    """The broker restarts before the fencing of its previous incarnation is complete, and has lost unsynced data."""
    settle = QuorumController._update_partitions

    async def slowly(self: QuorumController, request: FenceBroker | SettleBroker) -> None:
        await settle(self, request)
        await asyncio.sleep(1.0)

    async def run() -> None:
        cluster = SimCluster(2)
        controller, dies = await _with_many(cluster, partitions=1200, replication_factor=3)
        epoch = controller.image.brokers[dies].broker_epoch
        monkeypatch.setattr(QuorumController, "_update_partitions", slowly)
        await cluster.node(dies).cut_power()
        await until(lambda: dies in _fenced(controller), 10, "its fencing")
        cluster.node(dies).start()
        await until(lambda: controller.image.brokers[dies].broker_epoch > epoch, 30, "its registration")
        assert not _in_isrs(controller.image, dies)
        await cluster.stop()

    simulate(run())


def test_the_next_controller_finishes_a_fencing(monkeypatch: pytest.MonkeyPatch) -> None:
    """The previous controller died after it had fenced a broker and removed it from only some of very many ISRs."""
    settle = QuorumController._update_partitions
    stuck: list[QuorumController] = []

    async def forever(self: QuorumController, request: FenceBroker | SettleBroker) -> None:
        if isinstance(request, SettleBroker) and self in stuck:
            await asyncio.Event().wait()
        await settle(self, request)

    async def run() -> None:
        cluster = SimCluster(3)
        controller, dies = await _with_many(cluster, partitions=1800, replication_factor=2)
        first = controller.node_id
        stuck.append(controller.controller)
        monkeypatch.setattr(QuorumController, "_update_partitions", forever)
        await cluster.node(dies).kill()
        await until(lambda: dies in _fenced(controller), 10, "its fencing")
        # Some of the remaining 700 have no replica on the first controller, so its own fencing does not settle them.
        assert _in_isrs(controller.image, dies) == 700
        await cluster.node(first).kill()
        cluster.node(first).start()
        await until(
            lambda: any(each.controller.active and not _in_isrs(each.image, dies) for each in cluster.brokers()),
            30,
            "the end of it",
        )
        await cluster.stop()

    simulate(run())


def _in_isrs(image: MetadataImage, node_id: int) -> int:
    return sum(node_id in partition.isr for _, _, partition in image.partitions())
