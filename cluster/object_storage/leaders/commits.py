"""Sends the changes of this node's partitions to the controller, many in one request."""

import asyncio
from collections.abc import Sequence

from msgspec.structs import replace

from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.failover.controller_client import ControllerClient, ControllerUnavailableError
from ottla.cluster.object_storage.unexpected_errors import UnexpectedErrors
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_changes import LOSSES_MAX
from ottla.kraft.metadata.remote_log import Loss, RemoteLog
from ottla.kraft.metadata.requests import AlterRemoteLogs, LossReport, RemoteLogChange
from ottla.kraft.waiting import fail

log = get_logger("object_storage")

CHANGES_PER_REQUEST = 200
WAITING_MAX = 20_000
COMMIT_S = 10.0
PAUSE_S = 0.05
"""Every node syncs and applies each request, so changes are collected for this long."""


class RemoteLogCommits:
    """Commits changes of remote logs. On return, a change is in this node's metadata.

    After an error it may still take effect.
    """

    def __init__(self, controller: ControllerClient, errors: UnexpectedErrors) -> None:
        self._errors = errors
        self._controller = controller
        self._waiting: list[tuple[RemoteLogChange | LossReport, asyncio.Future[None]]] = []
        self._has_changes = asyncio.Event()

    async def commit_log(self, partition: Partition, leader_epoch: int, old: RemoteLog, new: RemoteLog) -> None:
        """Replace a remote log with one that was made from it. Raises OttlaError."""
        assert new.version == old.version, (old, new)
        new = replace(new, version=old.version + 1)
        await self._commit(RemoteLogChange(*partition.identity, leader_epoch, new.start_offset, new, old.losses))
        remote = partition.remote
        chains = tuple(chain for chain in new.chains if chain.end_offset > remote.start_offset)
        if (remote.version, remote.chains, remote.state) != (new.version, chains, new.state):
            raise _outdated(partition)

    async def commit_start(self, partition: Partition, offset: int) -> None:
        """Raise the start offset. Raises OttlaError."""
        await self._commit(RemoteLogChange(*partition.identity, partition.leader().leader_epoch, offset))
        if partition.start_offset < offset:
            raise _outdated(partition)

    async def report_losses(self, identity: TopicIdPartition, losses: Sequence[Loss]) -> None:
        """Make the leader check some offsets, and the status fail meanwhile. Raises OttlaError."""
        if losses:
            log.error("an object is missing or damaged", error=losses[0].reason)
            rest = [replace(losses[LOSSES_MAX], end_offset=losses[-1].end_offset)] if len(losses) > LOSSES_MAX else []
            await self._commit(LossReport(*identity, (*losses[:LOSSES_MAX], *rest)))

    async def _commit(self, change: RemoteLogChange | LossReport) -> None:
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
                with self._errors.as_job_failure():
                    await self._controller.call(AlterRemoteLogs(changes=tuple(change for change, _ in batch)), COMMIT_S)
            except OttlaError as error:
                for _, done in batch:
                    fail(done, error)
            for _, done in batch:
                if not done.done():
                    done.set_result(None)
            if any(isinstance(change, LossReport) or change.successor for change, _ in batch):
                await asyncio.sleep(PAUSE_S)


def _outdated(partition: Partition) -> NotLeaderOrFollowerError:
    return NotLeaderOrFollowerError(f"{partition.name} has a new leader epoch, or other new metadata: try again")
