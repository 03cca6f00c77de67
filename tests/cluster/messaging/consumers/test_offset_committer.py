"""Commits of a hosted consumer's offsets, and the acknowledgements that they confirm."""

import asyncio
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock
from uuid import UUID

import pytest

from ottla.cluster.messaging.consumers.commit_rounds import FULL_ROUND_COMMITS, ROUND_S, CommitRounds
from ottla.cluster.messaging.consumers.offset_committer import OffsetCommitter
from ottla.errors import ErrorCode
from ottla.simulator.loop import simulate
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time


def finished_worker() -> Mock:
    """Return a worker whose first record is finished."""
    return Mock(source=("g", "t", 0), position=lambda: (1, ""), dispatcher=Mock())


@pytest.mark.parametrize("codes", [[0], [ErrorCode.STALE_MEMBER_EPOCH, 0]], ids=["at once", "after a rebalance"])
async def test_an_acknowledgement_is_confirmed_after_its_offset_is_committed(codes: list[int]) -> None:
    outcomes_before: list[Any] = []

    async def commit(*_: object) -> Sequence[int]:
        outcomes_before.append(committer.take_outcomes())
        return [codes[len(outcomes_before) - 1]]

    groups: Any = SimpleNamespace(commit=commit)
    member: Any = SimpleNamespace(ref=None)
    worker = finished_worker()
    changed = asyncio.Event()
    committer = OffsetCommitter(groups, ANYBODY, "g", member, changed)
    committer.topic_ids["t"] = UUID(int=1)
    committer.add_ack(worker.dispatcher, "ack")
    committer.schedule_commit()
    changed.clear()
    running = asyncio.get_running_loop().create_task(committer.run_offset_commits([worker], CommitRounds()))
    await asyncio.sleep(10)
    assert changed.is_set()
    running.cancel()
    assert outcomes_before == [([], [])] * len(codes)
    assert committer.take_outcomes() == (["ack"], [])


async def test_an_acknowledgement_that_arrives_during_a_commit_waits_for_the_next() -> None:
    async def commit(*_: object) -> Sequence[int]:
        committer.add_ack(worker.dispatcher, "late")
        return [0]

    worker = finished_worker()
    committer = OffsetCommitter(Mock(commit=commit), ANYBODY, "g", Mock(), asyncio.Event())
    committer.topic_ids["t"] = UUID(int=1)
    committer.add_ack(worker.dispatcher, "early")
    committer.schedule_commit()
    running = asyncio.get_running_loop().create_task(committer.run_offset_commits([worker], CommitRounds()))
    await asyncio.sleep(10)
    running.cancel()
    assert committer.take_outcomes() == (["early"], [])


def test_a_slow_commit_does_not_overwrite_a_later_one() -> None:
    async def run() -> list[int]:
        stored: list[int] = []

        async def commit(_caller: object, _member: object, positions: Sequence[Any], *_: object) -> Sequence[int]:
            await asyncio.sleep(5 if positions[0].offset == 1 else 0)
            stored.append(positions[0].offset)
            return [0]

        groups: Any = SimpleNamespace(commit=commit)
        member: Any = SimpleNamespace(ref=None)
        committer = OffsetCommitter(groups, ANYBODY, "g", member, asyncio.Event())
        committer.topic_ids["t"] = UUID(int=1)
        committer.schedule_commit()
        running = asyncio.get_running_loop().create_task(
            committer.run_offset_commits([finished_worker()], CommitRounds())
        )
        await asyncio.sleep(1)
        await committer.commit_now("t", 0, (2, ""))
        await asyncio.sleep(10)
        running.cancel()
        return stored

    assert simulate(run()) == [1, 2]


@pytest.mark.parametrize(
    ("clients_wait", "is_alone", "expected"), [(False, False, 12), (True, False, 30), (True, True, 60)]
)
async def test_commits_follow_each_other_sooner_if_clients_wait(
    clients_wait: bool, is_alone: bool, expected: int
) -> None:
    """The simulated time is enough for 60 commits without pauses."""

    async def commit(*_: object) -> Sequence[int]:
        await asyncio.sleep(0.01)
        if not is_alone:
            committer.add_ack(worker.dispatcher, "of another client")
        committer.schedule_commit()
        return [0]

    worker, groups = finished_worker(), Mock(commit=AsyncMock(side_effect=commit))
    committer = OffsetCommitter(groups, ANYBODY, "g", Mock(), asyncio.Event())
    committer.topic_ids["t"] = UUID(int=1)
    committer.schedule_commit()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.595):
            await committer.run_offset_commits([worker], None if clients_wait else CommitRounds())
    assert groups.commit.call_count == expected


async def test_a_lone_commit_does_not_wait_and_the_next_ones_leave_together() -> None:
    loop, rounds = asyncio.get_running_loop(), CommitRounds()
    began_s = loop.time()

    async def sent_after(wait_s):
        await asyncio.sleep(wait_s)
        await rounds.next_round()
        return loop.time() - began_s

    times_s = await asyncio.gather(*map(sent_after, (0, 0.001, 0.049, 0.06, 1, *[1.001] * FULL_ROUND_COMMITS)))
    assert times_s == pytest.approx([0, ROUND_S, ROUND_S, 2 * ROUND_S, 1, *[1.001] * FULL_ROUND_COMMITS])
