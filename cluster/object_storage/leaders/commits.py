"""Sends the changes of this node's partitions to the controller, many in one request."""

import asyncio

from msgspec.structs import replace

from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.failover.controller_client import ControllerClient, ControllerUnavailableError
from ottla.cluster.replication.partition import Partition
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_log import RemoteLog
from ottla.kraft.metadata.requests import AlterRemoteLogs, RemoteLogChange
from ottla.kraft.waiting import fail

CHANGES_PER_REQUEST = 200
WAITING_MAX = 20_000
COMMIT_S = 10.0
PAUSE_S = 0.05
"""Every node syncs and applies each request, so changes are collected for this long."""


class RemoteLogCommits:
    """On return, a change is in `Partition.remote`. After an error it may still take effect."""

    def __init__(self, controller: ControllerClient) -> None:
        self._controller = controller
        self._waiting: list[tuple[RemoteLogChange, asyncio.Future[None]]] = []
        self._has_changes = asyncio.Event()

    async def commit_log(self, partition: Partition, leader_epoch: int, changed: RemoteLog) -> None:
        """Replace the remote log from which `changed` was made. Raises OttlaError."""
        successor = replace(changed, version=changed.version + 1)
        start_offset = max(changed.start_offset, partition.start_offset)
        await self._commit(RemoteLogChange(*partition.identity, leader_epoch, start_offset, successor))
        if partition.remote.version < successor.version:
            raise _deposed(partition)

    async def commit_start(self, partition: Partition, offset: int) -> None:
        """Raise the start offset. Raises OttlaError."""
        await self._commit(RemoteLogChange(*partition.identity, partition.leader().leader_epoch, offset))
        if partition.start_offset < offset:
            raise _deposed(partition)

    async def _commit(self, change: RemoteLogChange) -> None:
        if len(self._waiting) >= WAITING_MAX:
            raise ControllerUnavailableError(f"{WAITING_MAX} changes wait for the controller: try again")
        done = asyncio.get_running_loop().create_future()
        self._waiting.append((change, done))
        self._has_changes.set()
        await done

    async def send_changes(self) -> None:
        """Run until cancelled."""
        while await self._has_changes.wait():
            batch, self._waiting = self._waiting[:CHANGES_PER_REQUEST], self._waiting[CHANGES_PER_REQUEST:]
            if not self._waiting:
                self._has_changes.clear()
            try:
                await self._controller.call(AlterRemoteLogs(changes=tuple(change for change, _ in batch)), COMMIT_S)
            except OttlaError as error:
                for _, done in batch:
                    fail(done, error)
            for _, done in batch:
                if not done.done():
                    done.set_result(None)
            if any(change.successor for change, _ in batch):
                await asyncio.sleep(PAUSE_S)


def _deposed(partition: Partition) -> NotLeaderOrFollowerError:
    return NotLeaderOrFollowerError(f"{partition.name} has a new leader epoch: try again")
