"""Moves the leadership of a partition away from a replica that has found damaged records.

A node finds damage in old records only when it reads them. The replica stays a follower, because it still protects all
other records, and nothing is deleted, because the other replicas may be damaged elsewhere.
"""

import asyncio
import logging

from ottla.cluster.logging.repeated_lines import RepeatedLines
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
        self._found: dict[Partition, str] = {}
        self._has_found = asyncio.Event()
        self._lines = RepeatedLines(log)

    def add_damage(self, partition: Partition, error: LogDamagedError) -> None:
        """Note that a read has failed."""
        self._found[partition] = str(error)
        self._has_found.set()

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await self._has_found.wait()
            for partition, error in self._found.items():
                self._lines.write(
                    logging.ERROR,
                    "replica is damaged: if other nodes have all its partitions, give this node an empty directory",
                    partition=partition.name,
                    error=error,
                )
            # Leaders stay for the next round: the request may fail, and a coordinator does not read its log again.
            led = {each: each.role for each in self._found if isinstance(each.role, LeaderState)}
            self._found = {each: self._found[each] for each in led}
            if not led:
                self._has_found.clear()
            await self._proposals.request_new_leaders(
                {each.identity: state for each, state in led.items() if len(state.isr) > 1}
            )
            await asyncio.sleep(AGAIN_S)
