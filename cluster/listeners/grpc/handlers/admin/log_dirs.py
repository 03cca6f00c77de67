"""AdminService's methods for the data directory of this node."""

from collections.abc import Callable
from itertools import islice

from msgspec.structs import replace

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.event_loop.yield_budget import map_in_pieces
from ottla.cluster.listeners.grpc.calls import Call
from ottla.cluster.listeners.grpc.handlers.admin.backups import may_see_stores
from ottla.cluster.object_storage.service import ObjectStorageService
from ottla.cluster.repair.repairs import DamageReport
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.replication.remote_part import uploaded_offset
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.services.log_dirs import LogDirService, offset_lag
from ottla.cluster.settings.log_settings import grows_without_limit
from ottla.cluster.shares.troubles import ShareTroubles
from ottla.common.clock import Clock
from ottla.storage.stray_logs import StrayLog
from ottla.v1 import admin_pb2 as pb

DAMAGED_RANGES_MAX = 1000


class GrpcLogDirs:
    """Describes logs, stray logs and damage, and gives up what an operator names."""

    def __init__(
        self,
        node_id: int,
        log_dir: LogDirService,
        storage: ObjectStorageService,
        authorizer: Authorizer,
        reached_share_limits: Callable[[], list[str]],
        share_troubles: ShareTroubles,
        clock: Clock,
    ) -> None:
        self._clock = clock
        self._node_id = node_id
        self._log_dir = log_dir
        self._storage = storage
        self._authorizer = authorizer
        self._reached_share_limits = reached_share_limits
        self._share_troubles = share_troubles

    async def DescribeLogDirs(self, request: pb.DescribeLogDirsRequest, call: Call) -> pb.DescribeLogDirsResponse:
        """Describe this node's data directory with its replicas and stray logs."""
        topics = frozenset(request.topics)
        replicas, expired_bytes = list(self._log_dir.replicas(topics or None)), dict[Partition, int]()
        if request.HasField("retention"):
            async for partition in in_slices(replicas):
                expired_bytes[partition] = await self._expired_bytes(partition, request.retention)
        sees_stores = may_see_stores(self._authorizer, call)

        def describe(partition: Partition) -> pb.ReplicaLog:
            obstacle = self._storage.obstacle(partition)
            obstacle = obstacle if sees_stores else obstacle.partition(":")[0]
            return _replica_log(partition, obstacle, expired_bytes.get(partition))

        return pb.DescribeLogDirsResponse(
            node_id=self._node_id,
            log_dir=self._log_dir.path,
            total_bytes=self._log_dir.total_bytes,
            usable_bytes=self._log_dir.usable_bytes,
            replicas=await map_in_pieces(replicas, describe),
            stray_logs=await map_in_pieces(await self._log_dir.stray_logs(), _stray_log),
            damaged_ranges=map(_damaged_range, islice(self._log_dir.damage_reports(), DAMAGED_RANGES_MAX)),
            unreadable_logs=self._log_dir.repairs.unreadable_logs().values(),
            reached_share_limits=self._reached_share_limits(),
            share_warnings=await self._share_troubles.warnings(),
        )

    async def _expired_bytes(self, partition: Partition, retention: pb.Retention) -> int:
        log = partition.log
        config = replace(log.config, retention_ms=max(retention.ms, -1), retention_bytes=max(retention.bytes, -1))
        return await log.expired_bytes(config, self._clock.wall_ms(), partition.high_watermark)

    async def Scrub(self, request: pb.ScrubRequest, _call: Call) -> pb.ScrubResponse:
        """Start a scrub of this node's logs, or describe it."""
        scrub = self._log_dir.scrub
        if request.start:
            scrub.start_now()
        return pb.ScrubResponse(
            running=scrub.is_running,
            read_bytes=scrub.read_bytes,
            remaining_bytes=scrub.remaining_bytes,
            skipped_logs=scrub.position.skipped_logs,
        )

    async def AcceptLoss(self, request: pb.AcceptLossRequest, call: Call) -> pb.AcceptLossResponse:
        """Give up damaged records of which no replica has an intact copy."""
        offsets = range(request.first_offset, request.last_offset + 1)
        await self._log_dir.accept_loss(call.caller, request.topic, request.partition, offsets)
        return pb.AcceptLossResponse()

    async def ReadStrayLog(self, request: pb.ReadStrayLogRequest, _call: Call) -> pb.ReadStrayLogResponse:
        """Return record batches of a stray log."""
        reading = self._log_dir.read_stray_log(request.folder, request.offset)
        return pb.ReadStrayLogResponse(batches=await reading)

    async def DeleteStrayLog(self, request: pb.DeleteStrayLogRequest, call: Call) -> pb.DeleteStrayLogResponse:
        """Delete a stray log with its records."""
        await self._log_dir.delete_stray_log(call.caller, request.folder)
        return pb.DeleteStrayLogResponse()


def _replica_log(partition: Partition, obstacle: str, expired_bytes: int | None) -> pb.ReplicaLog:
    return pb.ReplicaLog(
        expired_bytes=expired_bytes,
        topic=partition.topic,
        partition=partition.identity.partition,
        size_bytes=partition.log.size_bytes,
        log_start_offset=partition.start_offset,
        log_end_offset=partition.log.log_end_offset,
        offset_lag=offset_lag(partition),
        leads=isinstance(partition.role, LeaderState),
        local_start_offset=partition.local_start_offset,
        remote_bytes=partition.remote.size_bytes,
        uploaded_offset=uploaded_offset(partition),
        obstacle=obstacle,
        grows_without_limit=grows_without_limit(partition.topic, partition.log.config),
    )


def _damaged_range(report: DamageReport) -> pb.DamagedRange:
    return pb.DamagedRange(
        topic=report.partition.topic,
        partition=report.partition.identity.partition,
        first_offset=report.offsets.start,
        last_offset=report.offsets.stop - 1,
        lost=report.is_lost,
        obstacle=report.obstacle,
    )


def _stray_log(stray: StrayLog) -> pb.StrayLog:
    return pb.StrayLog(
        folder=stray.folder,
        topic=stray.identity.topic_name,
        topic_id=stray.identity.topic_id,
        partition=stray.identity.partition,
        size_bytes=stray.size_bytes,
        log_start_offset=stray.start_offset,
        log_end_offset=stray.end_offset,
        latest_leader_epoch=stray.latest_epoch,
        error=stray.error,
        truncated=stray.truncated,
    )
