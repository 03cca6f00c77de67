"""Reports this node's data directory: the size of each replica, stray logs, damage, and the free space."""

from collections.abc import Collection, Iterator

from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.repair.repairs import DamageReport, Repairs
from ottla.cluster.repair.scrub import Scrub
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.caller import Caller
from ottla.common.callbacks import Callbacks
from ottla.common.node_log import get_logger
from ottla.storage.disk import Disk
from ottla.storage.stray_logs import StrayLog

log = get_logger("replicas")


class LogDirService:
    """Describes the only log directory of this broker, which is at `path`."""

    def __init__(self, path: str, replicas: ReplicaManager, disk: Disk, repairs: Repairs, scrub: Scrub) -> None:
        self.path = path
        self.repairs = repairs
        self.scrub = scrub
        self._stray_logs = replicas.stray_logs
        self._replicas = replicas.partitions
        self._disk = disk
        self.on_audit_event: Callbacks[AuditEvent] = Callbacks()

    @property
    def total_bytes(self) -> int:
        """Return the size of its file system."""
        return self._disk.total_bytes()

    @property
    def usable_bytes(self) -> int:
        """Return the free space of its file system."""
        return self._disk.free_bytes()

    def replicas(self, topics: Collection[str] | None = None) -> Iterator[Partition]:
        """Yield the current replicas of these topics (None: of all), regardless of later changes."""
        for partition in tuple(self._replicas.values()):
            if topics is None or partition.topic in topics:
                yield partition

    def damage_reports(self) -> Iterator[DamageReport]:
        """Yield the offsets that a replica cannot read, and those at which it differs from the others."""
        yield from self.repairs.reports()
        yield from self.scrub.reports()

    async def stray_logs(self) -> list[StrayLog]:
        """Return the logs on disk that do not belong to any replica in the metadata."""
        return await self._stray_logs.all()

    async def read_stray_log(self, folder: str, offset: int) -> bytes:
        """Return record batches of a stray log. Raises the errors of `StrayLogs.read`."""
        return await self._stray_logs.read(folder, offset)

    async def delete_stray_log(self, caller: Caller, folder: str) -> None:
        """Delete a stray log with its records. Raises NoStrayLogError, LogOfflineError."""
        stray = await self._stray_logs.delete(folder)
        self.on_audit_event.run(AuditEvent.of_caller(AuditKind.RECORDS_DELETED, caller, resource=f"stray log:{folder}"))
        log.info("stray log deleted", folder=folder, records=stray.end_offset - stray.start_offset)

    async def accept_loss(self, caller: Caller, topic: str, number: int, offsets: range) -> None:
        """Give up damaged records of a partition that this node leads. Raises the errors of `Repairs.accept_loss`."""
        partition = next((replica for replica in self.replicas([topic]) if replica.identity.partition == number), None)
        if partition is None:
            raise NotLeaderOrFollowerError(f"this node has no replica of {topic}-{number}", -1, -1)
        await self.repairs.accept_loss(partition, offsets)
        resource = f"damaged records:{partition.name}:{offsets.start}-{offsets.stop - 1}"
        self.on_audit_event.run(AuditEvent.of_caller(AuditKind.RECORDS_DELETED, caller, resource=resource))


def offset_lag(partition: Partition) -> int:
    """Return how many committed records a replica lacks."""
    return max(partition.high_watermark - partition.log.log_end_offset, 0)
