"""After a lease gap, no records are delivered until the coordinator has confirmed the member."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

from ottla.cluster.limits.join_limiter import JoinLimiter
from ottla.cluster.messaging.consumers.consumer_state import ConsumerState
from ottla.cluster.messaging.consumers.group_member import HostedGroupMember
from ottla.cluster.messaging.consumers.member_protocol import GroupSubscription
from ottla.cluster.messaging.consumers.service_epoch import ServiceEpoch
from ottla.simulator.loop import simulate
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatResponse
from tests.support.callers import ANYBODY

PAUSE_S = 0.1


class Admin:
    """Catches up with the controller once `may` is set."""

    def __init__(self) -> None:
        self.may = asyncio.Event()
        self.image = SimpleNamespace(offset=7)

    async def catch_up(self) -> bool:
        await self.may.wait()
        return True


class Groups:
    """A coordinator that records heartbeats, and answers them once `may` is set."""

    def __init__(self) -> None:
        self.seen: list[int] = []
        self.may = asyncio.Event()

    async def heartbeat(self, *_: object, seen: int) -> ConsumerGroupHeartbeatResponse:
        self.seen.append(seen)
        await self.may.wait()
        return ConsumerGroupHeartbeatResponse(member_epoch=1, heartbeat_interval_ms=3_600_000)


class Owner:
    """Counts how often the membership is confirmed."""

    def __init__(self) -> None:
        self.times = 0

    def membership_confirmed(self) -> None:
        self.times += 1


@asynccontextmanager
async def running(service_epoch: ServiceEpoch) -> AsyncIterator[None]:
    """Run the task that begins a service epoch with each lease."""
    task = asyncio.create_task(service_epoch.run_epochs())
    yield
    task.cancel()


def on_node(test: Callable[[Any, ServiceEpoch], Any]) -> None:
    """Run `test` with a running ServiceEpoch."""

    async def run() -> None:
        admin: Any = Admin()
        service_epoch = ServiceEpoch(admin)
        async with running(service_epoch):
            await test(admin, service_epoch)

    simulate(run())


def test_a_service_epoch_begins_after_the_node_catches_up() -> None:
    async def test(admin: Any, service_epoch: ServiceEpoch) -> None:
        service_epoch.service_changed(True)
        await asyncio.sleep(PAUSE_S)
        assert not service_epoch.is_in(0)
        assert not service_epoch.is_in(1)
        admin.may.set()
        assert await service_epoch.begun() == 1
        assert service_epoch.offset == 7
        service_epoch.service_changed(False)
        assert not service_epoch.is_in(1)

    on_node(test)


def test_a_lease_change_during_catch_up_begins_only_one_epoch() -> None:
    """The node asks the controller, loses its lease and gets another one before it has the answer."""

    async def test(admin: Any, service_epoch: ServiceEpoch) -> None:
        begun: list[int] = []
        service_epoch.on_begin.add(lambda: begun.append(admin.image.offset))
        service_epoch.service_changed(True)
        await asyncio.sleep(PAUSE_S)
        service_epoch.service_changed(False)
        service_epoch.service_changed(True)
        admin.may.set()
        await asyncio.sleep(PAUSE_S)
        assert len(begun) == 1

    on_node(test)


def test_a_member_is_certain_when_its_coordinator_has_confirmed_it() -> None:
    async def test(admin: Any, service_epoch: ServiceEpoch) -> None:
        admin.may.set()
        groups, owner = Groups(), Owner()
        coordinator: Any = groups
        reader: Any = owner
        wanted = GroupSubscription("g", ("t",), "", None, 1000)
        terms = (coordinator, JoinLimiter(), service_epoch, ANYBODY, "m", wanted)
        member = HostedGroupMember(*terms, random.Random(1))
        task = asyncio.create_task(member.run_heartbeats(reader, ConsumerState().fail))
        groups.may.set()
        service_epoch.service_changed(True)
        await asyncio.sleep(PAUSE_S)
        assert (member.is_certain, owner.times) == (True, 1)
        groups.may.clear()
        service_epoch.service_changed(False)
        admin.image.offset = 9
        service_epoch.service_changed(True)
        await service_epoch.begun()
        member.wake()
        await asyncio.sleep(PAUSE_S)
        assert (member.is_certain, owner.times) == (False, 1)
        groups.may.set()
        await asyncio.sleep(PAUSE_S)
        assert (member.is_certain, owner.times) == (True, 2)
        assert groups.seen == [7, 9], "the coordinator is to know what was before"
        task.cancel()

    on_node(test)
