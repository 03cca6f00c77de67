"""Impairments count the operations that they affect, which is a fault's evidence."""

import asyncio
import random

import pytest

from ottla.chaos.targets.impairments import HANG_POLL_S, ImpairedDisk, Impairment, Impairments
from ottla.simulator.disk import SimDisk


@pytest.mark.virtual_time
async def test_a_sync_that_hangs_through_two_faults_counts_once_for_each():
    impairments = Impairments(random.Random(0))
    disk = ImpairedDisk(SimDisk(random.Random(0)), 1, impairments)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(disk.write_atomic("file", b""))
        for fault in (1, 2):
            impairments.set_fault(fault, [Impairment("slow-sync", 1, amount=3600)])
            await asyncio.sleep(5.5 * HANG_POLL_S)
            impairments.set_fault(fault, [])
    assert impairments.hits == {1: 1, 2: 1}
