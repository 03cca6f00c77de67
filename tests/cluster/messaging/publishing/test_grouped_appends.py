"""Requests that arrive together are appended together, with little delay."""

import asyncio

from ottla.cluster.messaging.publishing.grouped_appends import LONGEST_S, GroupedAppends
from ottla.lab.loop import simulate

COMMIT_S = 0.01


def test_requests_that_come_during_a_commit_share_the_next_one() -> None:
    async def run() -> list[float]:
        loop = asyncio.get_running_loop()
        rounds, appended_s = GroupedAppends(), []

        async def request(number: int) -> None:
            await asyncio.sleep(number * COMMIT_S / 10)
            async with rounds.joined():
                appended_s.append(loop.time())
                await asyncio.sleep(COMMIT_S)

        async with asyncio.TaskGroup() as tasks:
            for number in range(10):
                tasks.create_task(request(number))
        # A request that comes alone later is appended at once.
        began_s = loop.time()
        await request(0)
        assert appended_s.pop() == began_s
        return appended_s

    assert len(set(simulate(run()))) == 2


def test_a_stalled_commit_delays_others_only_briefly() -> None:
    """A commit stalls if the partition lacks a replica. A caller may also disconnect while it waits."""

    async def run() -> None:
        loop = asyncio.get_running_loop()
        rounds = GroupedAppends()

        async def stuck() -> None:
            async with rounds.joined():
                await loop.create_future()

        async def waits() -> float:
            async with rounds.joined():
                return loop.time()

        async with asyncio.TaskGroup() as tasks:
            first, gone = tasks.create_task(stuck()), tasks.create_task(stuck())
            await asyncio.sleep(0)
            gone.cancel()
            began_s = loop.time()
            assert await waits() - began_s <= LONGEST_S
            first.cancel()
        began_s = loop.time()
        assert await waits() == began_s

    simulate(run())
