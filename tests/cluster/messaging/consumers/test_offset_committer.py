"""Commits of a hosted consumer's offsets, and the acknowledgements that they confirm."""

import asyncio
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from ottla.cluster.messaging.consumers.offset_committer import OffsetCommitter
from ottla.errors import ErrorCode
from ottla.lab.loop import simulate
from tests.callers import ANYBODY


class Worker:
    """A worker whose first record is finished."""

    source = ("g", "t", 0)

    def position(self) -> tuple[int, str]:
        """See PartitionWorker."""
        return 1, ""

    def committed(self, position: tuple[int, str]) -> None:
        """See PartitionWorker."""
        assert position == (1, "")


class InFlight:
    """A partition with one acknowledgement."""

    def __init__(self) -> None:
        self._acks = ["ack"]

    def settled(self) -> list[str]:
        """See InFlightRecords."""
        found, self._acks = self._acks, []
        return found

    async def until_written(self) -> bool:
        """See InFlightRecords."""
        return True


@pytest.mark.parametrize("codes", [[0], [ErrorCode.STALE_MEMBER_EPOCH, 0]], ids=["at once", "after a rebalance"])
def test_an_acknowledgement_is_confirmed_after_its_offset_is_committed(codes: list[int]) -> None:
    async def run() -> None:
        outcomes_before: list[Any] = []

        async def commit(*_: object) -> Sequence[int]:
            outcomes_before.append(committer.take_outcomes())
            return [codes[len(outcomes_before) - 1]]

        groups: Any = SimpleNamespace(commit=commit)
        member: Any = SimpleNamespace(ref=None)
        worker = Worker()
        in_flight = InFlight()
        consumer: Any = SimpleNamespace(open_workers=lambda: [(worker, in_flight)])
        news = asyncio.Event()
        committer = OffsetCommitter(groups, ANYBODY, "g", member, news)
        committer.change()
        news.clear()
        running = asyncio.get_running_loop().create_task(committer.run(consumer))
        await asyncio.sleep(10)
        assert news.is_set()
        running.cancel()
        assert outcomes_before == [([], [])] * len(codes)
        assert committer.take_outcomes() == (["ack"], [])

    simulate(run())


def test_a_slow_commit_does_not_overwrite_a_later_one() -> None:
    async def run() -> list[int]:
        stored: list[int] = []

        async def commit(_caller: object, _member: object, positions: Sequence[Any], _wait_s: float) -> Sequence[int]:
            await asyncio.sleep(5 if positions[0].offset == 1 else 0)
            stored.append(positions[0].offset)
            return [0]

        groups: Any = SimpleNamespace(commit=commit)
        member: Any = SimpleNamespace(ref=None)
        workers = [(Worker(), InFlight())]
        consumer: Any = SimpleNamespace(open_workers=lambda: workers)
        committer = OffsetCommitter(groups, ANYBODY, "g", member, asyncio.Event())
        committer.change()
        running = asyncio.get_running_loop().create_task(committer.run(consumer))
        await asyncio.sleep(1)
        await committer.keep("t", 0, (2, ""))
        await asyncio.sleep(10)
        running.cancel()
        return stored

    assert simulate(run()) == [1, 2]
