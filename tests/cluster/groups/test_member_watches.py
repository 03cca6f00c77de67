"""When the coordinator notifies members that keep a call open."""

import asyncio
from contextlib import ExitStack

import pytest

from ottla.cluster.groups.member_watches import SETTLE_MAX_WAIT_S, MemberWatches
from tests.cluster.groups.consumer.harness import G, Harness, all_of, parts

pytestmark = pytest.mark.virtual_time


class Calls:
    """A group whose members call `watch_member`, on an event loop with virtual time."""

    def __init__(self) -> None:
        self.harness = Harness({"t": 2})
        self.members = MemberWatches()
        self.events: dict[str, asyncio.Event] = {}
        self._open = ExitStack()

    def watch_member(self, member_id: str) -> None:
        """Open a member's call."""
        coordinator = self.harness.coordinator
        watching = self.members.watching(coordinator, G, member_id)
        self.events[member_id] = self._open.enter_context(watching)

    def changed(self) -> None:
        """Report that a change of the group was committed."""
        self.members.group_changed(self.harness.coordinator, G)

    async def called(self) -> set[str]:
        """Wait for a notification. Returns the members that were notified since the last call."""
        waiting = [asyncio.create_task(each.wait()) for each in self.events.values()]
        await asyncio.wait(waiting, timeout=10, return_when=asyncio.FIRST_COMPLETED)
        for each in waiting:
            each.cancel()
        return self.called_now()

    def called_now(self) -> set[str]:
        """Like `called`, but without waiting."""
        found = {name for name, event in self.events.items() if event.is_set()}
        for name in found:
            self.events[name].clear()
        return found


async def test_members_are_notified_of_revocations_and_free_partitions() -> None:
    calls = Calls()
    harness = calls.harness
    harness.join("m1")
    harness.join("m2")
    calls.watch_member("m1")
    calls.watch_member("m2")
    assert await calls.called() == {"m1"}, "m2 cannot do anything yet"
    answer = harness.beat("m1", 1, all_of(t=2))
    calls.members.heartbeat_answered(harness.coordinator, G, "m1")
    harness.beat("m1", answer.member_epoch, parts(("t", 0)))
    calls.changed()
    assert await calls.called() == {"m2"}


async def test_a_member_is_notified_once_until_its_next_heartbeat() -> None:
    calls = Calls()
    calls.harness.join("m1")
    calls.harness.join("m2")
    calls.watch_member("m1")
    assert await calls.called() == {"m1"}
    calls.changed()
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert not calls.called_now()
    # The coordinator processed the member's heartbeat before the change.
    calls.members.heartbeat_answered(calls.harness.coordinator, G, "m1")
    assert await calls.called() == {"m1"}


async def test_members_that_start_together_are_waited_for() -> None:
    """Otherwise each new member would move partitions that the next one moves again."""

    calls = Calls()
    calls.harness.join("m0")
    calls.watch_member("m0")
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    number = 0
    while not calls.called_now():
        number += 1
        calls.harness.join(f"m{number}")
        calls.changed()
        await asyncio.sleep(0.01)
    assert loop.time() - began_s >= SETTLE_MAX_WAIT_S, "they still come"
    assert number > 2


async def test_notifications_of_departed_members_are_dropped() -> None:
    calls = Calls()
    calls.harness.join("m1")
    with calls.members.watching(calls.harness.coordinator, G, "m1"):
        assert calls.members._groups
    assert not calls.members._groups
