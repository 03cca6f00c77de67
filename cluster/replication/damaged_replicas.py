"""Moves the leadership of a partition away from a replica that has found damaged records.

A node finds damage in old records only when it reads them. The replica stays a follower, because it still protects all
other records, and nothing is deleted, because the other replicas may be damaged elsewhere.
"""

import asyncio
import logging

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.replication.isr_proposals import IsrProposals
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.node_log import get_logger
from ottla.storage.errors import LogDamagedError

log = get_logger("replicas")

AGAIN_S = 10.0
"""The time between two rounds. If all replicas are damaged, it limits how fast their leadership changes."""


class DamagedReplicas:
    """Reports damaged replicas, and asks the controller for other leaders."""

    def __init__(self, proposals: IsrProposals) -> None:
        self._proposals = proposals
        # The offset of the latest failed read of each partition.
        self._found: dict[Partition, int] = {}
        self._has_found = asyncio.Event()
        self._lines = RateLimitedLogger(log, LASTING_S)

    def add_damage(self, partition: Partition, offset: int, error: LogDamagedError) -> None:
        """Report that a read from this offset has failed."""
        self._lines.write(
            logging.ERROR,
            "replica is damaged: if other nodes have all its partitions, give this node an empty directory",
            partition=partition.name,
            error=str(error),
        )
        self._found[partition] = offset
        self._has_found.set()

    async def run_repairs(self) -> None:
        """Run until cancelled."""
        while True:
            await self._has_found.wait()
            # Leaders stay for the next round: the request may fail, and a coordinator does not read its log again.
            led = {
                each: each.role
                for each, offset in self._found.items()
                if isinstance(each.role, LeaderState) and offset >= each.log.local_start_offset
            }
            self._found = {each: self._found[each] for each in led}
            if not led:
                self._has_found.clear()
            await self._proposals.request_new_leaders(
                {each.identity: state for each, state in led.items() if len(state.isr) > 1}
            )
            await asyncio.sleep(AGAIN_S)
