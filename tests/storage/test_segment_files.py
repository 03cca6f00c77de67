"""The removal of a rewritten segment that will not be used."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from ottla.simulator.loop import simulate
from ottla.storage.segment_files import SegmentFiles


@pytest.mark.parametrize(("is_cancelled", "raised"), [(False, OSError), (True, asyncio.CancelledError)])
def test_a_failed_removal_does_not_hide_a_cancellation(is_cancelled: bool, raised: type[BaseException]) -> None:
    files = SegmentFiles(Mock(remove=AsyncMock(side_effect=OSError)), "orders-0")

    async def rewrite() -> None:
        try:
            await asyncio.sleep(1)
        finally:
            await files.abandon_rewritten(Mock())

    async def run() -> None:
        task = asyncio.get_running_loop().create_task(rewrite())
        if is_cancelled:
            asyncio.get_running_loop().call_later(0.5, task.cancel)
        with pytest.raises(raised):
            await task

    simulate(run())
