"""Rights change while nodes die and are cut off: no node allows a denied write for longer than its lease lasts."""

import asyncio
from collections import Counter

import pytest

from ottla.cluster.failover.controller_client import ControllerUnavailableError
from ottla.cluster.messaging.delays.due_time import DueTime
from ottla.cluster.node.broker import Broker
from ottla.cluster.security.caller import THIS_BROKER
from ottla.errors import OttlaError
from ottla.kraft.metadata.acls import Acl, Operation, ResourceKind
from ottla.simulator.cluster import SimCluster
from tests.cluster.security.authorization.secured import allow, deny
from tests.simulation.brokers import TOPIC, call, create_topic
from tests.support.callers import ANYBODY

SESSION_S = 1.3
ROUNDS = 6


class Revocations:
    """Denies one user after the other, and checks every node in between."""

    def __init__(self, seed: int) -> None:
        self.cluster = SimCluster(seed, authorizer_class_name="standard")
        self.rng = self.cluster.stream("rights")
        self.denied: dict[str, tuple[float, list[Broker]]] = {}
        """When each denial was acknowledged, and the brokers that were running then."""
        self.seen: Counter[str] = Counter()

    async def create(self, acl: Acl, nodes: list[int]) -> None:
        while True:
            broker = self.cluster.node(self.rng.choice(nodes)).broker
            assert broker is not None
            try:
                await call(self.cluster, self.rng, broker, broker.acls.create_acls(THIS_BROKER, [acl], 1.0))
            except OttlaError, TimeoutError:
                await asyncio.sleep(0.05)
            else:
                return

    async def deny_during_a_fault(self, number: int) -> None:
        cluster, principal = self.cluster, f"User:{number}"
        victim = self.rng.choice(cluster.ids)
        others = [each for each in cluster.ids if each != victim]
        if number % 2:
            await cluster.kill(victim)
        for other in () if number % 2 else others:
            cluster.cut(victim, other)
            cluster.cut(other, victim)
        await self.create(deny(Operation.WRITE, ResourceKind.TOPIC, TOPIC, principal), others)
        self.denied[principal] = asyncio.get_running_loop().time(), cluster.brokers()
        if number % 2:
            # It starts from its old metadata, and cannot catch up at first.
            for other in others:
                cluster.cut(other, victim)
            cluster.node(victim).start()
        await asyncio.sleep(2 * SESSION_S)
        cluster.heal_all()
        await cluster.start(victim)
        await asyncio.sleep(1)

    async def check_nodes(self) -> None:
        while True:
            await asyncio.sleep(0.02)
            for principal, (acknowledged_s, running) in self.denied.items():
                for broker in self.cluster.brokers():
                    try:
                        broker.partitions.find(ANYBODY._replace(principal=principal), "Produce", TOPIC, 0)
                    except OttlaError as error:
                        self.seen[type(error).__name__] += 1
                        continue
                    assert broker in running, f"node {broker.node_id} started with old ACLs"
                    late_s = asyncio.get_running_loop().time() - acknowledged_s
                    assert late_s <= SESSION_S, f"node {broker.node_id} allows {principal} after {late_s:.2f} s"


@pytest.mark.parametrize("seed", [1, *(pytest.param(each, marks=pytest.mark.level("ci")) for each in (2, 3, 4))])
@pytest.mark.virtual_time
async def test_a_denial_holds_on_all_nodes_within_a_session(seed: int) -> None:
    rights = Revocations(seed)
    cluster = rights.cluster
    cluster.start_all()
    await create_topic(cluster, rights.rng, 1, min_isr=2)
    await rights.create(allow(Operation.WRITE, ResourceKind.TOPIC, TOPIC, "User:*"), list(cluster.ids))
    async with asyncio.TaskGroup() as tasks, asyncio.timeout(200):
        checking = tasks.create_task(rights.check_nodes())
        for number in range(ROUNDS):
            await rights.deny_during_a_fault(number)
        checking.cancel()
    assert rights.seen.keys() == {"AuthorizationError", "NotCaughtUpError", "NotLeaderOrFollowerError"}
    for broker in cluster.brokers():
        broker.partitions.find(ANYBODY, "Produce", TOPIC, 0)
    await cluster.stop()


@pytest.mark.virtual_time
async def test_a_node_that_was_cut_off_passes_on_nothing_that_its_old_acls_allowed() -> None:
    """Otherwise a former administrator could give itself new rights when the network heals."""

    rights = Revocations(1)
    cluster = rights.cluster
    cluster.start_all()
    await create_topic(cluster, rights.rng, 1, min_isr=2)
    victim, *others = cluster.ids
    broker = cluster.node(victim).broker
    assert broker is not None
    for other in others:
        cluster.cut(victim, other)
        cluster.cut(other, victim)
    await rights.create(deny(Operation.ALTER, ResourceKind.CLUSTER), others)
    await asyncio.sleep(2 * SESSION_S)
    with pytest.raises(ControllerUnavailableError):
        await call(cluster, rights.rng, broker, broker.messaging.delays.check(TOPIC, b"", DueTime(0, 1000)))
    wanted = allow(Operation.ALL, ResourceKind.TOPIC, "*")
    asyncio.get_running_loop().call_later(0.2, cluster.heal_all)
    with pytest.raises(ControllerUnavailableError, match="the ACLs have changed"):
        await call(cluster, rights.rng, broker, broker.acls.create_acls(ANYBODY, [wanted], None))
    assert wanted.pattern not in broker.image.acls
    await cluster.stop()
