"""A new active controller."""

import asyncio
import random
from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest

from ottla.common.callbacks import Callbacks
from ottla.common.histogram import Durations
from ottla.kraft.health_watch import HealthWatch
from ottla.kraft.metadata.controller import Controller
from ottla.kraft.metadata.degradation import HEALTHY
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.soft_state.broker_leases import BrokerLeases
from ottla.kraft.metadata_cache import MetadataCache
from ottla.kraft.quorum_controller import QuorumController
from ottla.kraft.raft.ready import LeadershipFact, Role
from tests.support.clocks import SetClock


class Leases(BrokerLeases):
    """Records the brokers that the controller suspects."""

    def __init__(self) -> None:
        super().__init__(1000, 100, SimpleNamespace(contact_ms=lambda _: -1))
        self.suspects: list[set[int]] = []

    def take_over(self, image: MetadataImage, now_ms: int, suspects: Iterable[int] = ()) -> None:
        self.suspects.append(set(suspects))
        super().take_over(image, now_ms, suspects)


@pytest.mark.virtual_time
async def test_the_previous_controller_is_suspected() -> None:
    """It may have died, so it gets a shorter lease than the other brokers."""

    leases = Leases()
    node = SimpleNamespace(applied_index=0, last_index=0)
    driver: Any = SimpleNamespace(node_id=1, node=node, on_leadership=Callbacks(), read=lambda: asyncio.sleep(0))
    nobody: Any = SimpleNamespace(dead=())
    disk: Any = None
    health = HealthWatch(driver, SetClock(), {}, 100, lambda: HEALTHY)
    controller = QuorumController(
        Controller(random.Random(1), {}, random.Random(2)),
        leases,
        health,
        MetadataCache(MetadataImage(cluster_id="c")),
        driver,
        nobody,
        SetClock(),
        disk,
        Durations(),
        UUID(int=1),
        in_use=lambda _: frozenset(),
        compare_logs=nobody,
        outlast_older_nodes=nobody,
    )
    for term, leader_id in enumerate((2, None, 3, 3, None, 1)):
        role = Role.LEADER if leader_id == 1 else Role.FOLLOWER
        driver.on_leadership.run(LeadershipFact(0, term, role, leader_id, "a test"))
    running = asyncio.get_running_loop().create_task(controller.run_controller())
    await asyncio.sleep(0.001)
    running.cancel()
    assert leases.suspects == [{3}]
