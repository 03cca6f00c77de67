"""AdminService: backups and restores."""

from itertools import groupby
from typing import NamedTuple
from uuid import UUID

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.listeners.grpc.bounds import ENTRIES_MAX
from ottla.cluster.listeners.grpc.configs import Context
from ottla.cluster.listeners.grpc.errors import abort, or_abort, to_proto
from ottla.cluster.listeners.grpc.transaction_admin import GrpcTransactionAdmin
from ottla.cluster.object_storage.keys import RestorePoint
from ottla.cluster.object_storage.messages import Restore, StorageReply
from ottla.cluster.object_storage.service import ObjectStorageService, PartitionLoss
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.cluster.security.audit.changes import UNCONFIRMED
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import THE_CLUSTER
from ottla.cluster.security.authorization.requirements import STORE_CHANGE
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.topic_names import MAX_NAME_LENGTH
from ottla.v1 import admin_pb2 as pb

DEFAULT_TIMEOUT_S, MAX_TIMEOUT_S = 60.0, 3600.0
RESPONSE_RESERVE_S = 3.0
PROBLEMS_MAX, LOSSES_MAX, TOPICS_MAX = 10, 100, 100


class BackupServices(NamedTuple):
    """What the methods for backups need."""

    storage: ObjectStorageService
    authorizer: Authorizer


class GrpcBackups(GrpcTransactionAdmin):
    """The methods of `GrpcAdmin` for backups."""

    _backups: BackupServices

    async def DescribeBackup(self, _request: pb.DescribeBackupRequest, context: Context) -> pb.DescribeBackupResponse:
        """Return the state of the backup. Unless it is stale, it includes every restore that has been answered."""
        is_current = await self._admin.catch_up()
        status = await self._backups.storage.status()
        response = pb.DescribeBackupResponse(
            enabled=bool(status.url),
            interval_ms=status.interval_ms,
            restore_point_ms=status.restore_point_ms,
            listed_ms=status.listed_ms,
            overdue=self._backups.storage.restore_point_age().is_overdue,
            remote_bytes=status.remote_bytes,
            depends_on_source=bool(status.sources),
            source_bytes=status.source_bytes,
            downloading_partitions=status.downloading_partitions,
            stale=not is_current,
        )
        if status.download_bytes:
            response.download_bytes = max(status.download_bytes - await self._backups.storage.downloaded_bytes(), 0)
        store_only = await self._backups.storage.store_only_topics()
        response.store_only_topic_count = len(store_only)
        losses = [loss for loss in status.losses if loss.needs_operator]
        response.loss_count = len(losses)
        problems = [*map(str, (losses or status.losses)[:PROBLEMS_MAX]), *status.problems]
        if (more := len(losses or status.losses) - PROBLEMS_MAX) > 0:
            problems.append(f"there are {more} more losses")
        problems += await self._backups.storage.problems()
        if self._may_see_stores(context):
            response.url = status.url
            response.sources.extend(status.sources)
            response.store_only_topics.extend(store_only[:TOPICS_MAX])
            response.problems.extend(problems)
            response.losses.extend(map(_remote_loss, losses[:LOSSES_MAX]))
        elif problems:
            response.problems.append("the backup has problems, which a client with ALTER on the cluster can see")
        return response

    async def AcceptRemoteLoss(
        self, request: pb.AcceptRemoteLossRequest, context: Context
    ) -> pb.AcceptRemoteLossResponse:
        """Give up records that are lost in the store."""
        await or_abort(self._admin.confirm_acls(), context)
        await self._admin.catch_up()
        loss, storage = request.loss, self._backups.storage
        identity = TopicIdPartition(await _topic_id(context, loss.topic_id), loss.partition)
        offsets = range(loss.first_offset, loss.last_offset + 1) if loss.HasField("first_offset") else None
        accepted = await or_abort(storage.accept_loss(identity, offsets), context)
        extent = f"{loss.first_offset}-{loss.last_offset}" if offsets else "unknown"
        resource = f"remote records:{accepted.topic}-{loss.partition}:{extent}"
        storage.on_audit_event.run(
            AuditEvent.of_caller(AuditKind.RECORDS_DELETED, self._caller(context), resource=resource)
        )
        return pb.AcceptRemoteLossResponse()

    async def ListRestorePoints(
        self, request: pb.ListRestorePointsRequest, context: Context
    ) -> pb.ListRestorePointsResponse:
        """List the newest restore points in a store."""
        url = await self._checked_url(context, request.url, request.topic)
        catalog = self._backups.storage.runtime.catalog
        stored = await or_abort(catalog.restore_points(url), context)
        points = [
            point
            async for point in in_slices(stored)
            if request.cluster_id in ("", point.cluster_id)
            and (not request.HasField("at_ms") or point.time_ms <= request.at_ms)
        ]
        if request.topic:
            topics, errors = await or_abort(catalog.topics_named(url, points, request.topic), context)
            if errors:
                error = next(iter(errors.values()))
                await abort(context, InvalidRequestError(f"{error}: delete this object, or give a time with --at"))
            listed = [
                _restore_point(point._replace(topics=1, partitions=topic.partitions, size_bytes=topic.size_bytes))
                for point, topic in topics.items()
            ]
            for message, point, topic in zip(listed, topics, topics.values(), strict=True):
                message.key, message.topic_id = point.key, str(topic.topic_id)
                message.damaged = bool(await or_abort(catalog.known_losses(url, point, request.topic), context))
            return pb.ListRestorePointsResponse(restore_points=listed)
        damaged = set[RestorePoint]()
        for _, of_cluster in groupby(points[-ENTRIES_MAX:], key=lambda point: point.cluster_id):
            damaged |= await or_abort(catalog.damaged_points(url, list(of_cluster)), context)
        newest = [_restore_point(point, damaged=point in damaged) async for point in in_slices(points[-ENTRIES_MAX:])]
        return pb.ListRestorePointsResponse(restore_points=newest, omitted=len(points) - len(newest))

    async def CreateRestorePoint(
        self, _request: pb.CreateRestorePointRequest, context: Context
    ) -> pb.CreateRestorePointResponse:
        """Write a restore point now."""
        await or_abort(self._admin.confirm_acls(), context)
        await self._admin.catch_up()
        try:
            reply = await self._backups.storage.create_restore_point(_timeout_s(context))
        except OttlaError as error:
            return pb.CreateRestorePointResponse(error=to_proto(error))
        return pb.CreateRestorePointResponse(restore_point=_replied_point(reply))

    async def VerifyRestorePoint(
        self, request: pb.VerifyRestorePointRequest, context: Context
    ) -> pb.VerifyRestorePointResponse:
        """Read the next part of a restore point back."""
        url = await self._checked_url(context, request.url, request.key)
        position = request.position.partitions, request.position.offset
        part = await or_abort(self._backups.storage.runtime.verifier.verify(url, request.key, position), context)
        response = pb.VerifyRestorePointResponse(size_bytes=part.size_bytes, problems=part.problems)
        if part.position is not None:
            response.position.partitions, response.position.offset = part.position
        return response

    async def Restore(self, request: pb.RestoreRequest, context: Context) -> pb.RestoreResponse:
        """Restore the metadata of a cluster or of one topic."""
        topic, new_name, storage = request.topic, request.new_name, self._backups.storage
        url = await self._checked_url(context, request.url, request.cluster_id, topic, new_name)
        at_ms = request.at_ms if request.HasField("at_ms") else None
        topic_id = await _topic_id(context, request.topic_id) if request.topic_id else None
        partial = request.partial if request.HasField("partial") else None
        restore = Restore(
            request.url,
            request.cluster_id,
            at_ms,
            topic,
            new_name,
            request.validate_only,
            topic_id,
            partial,
            request.keep_in_store,
        )
        caller, resource = self._caller(context), f"topic:{new_name or topic}" if topic else "cluster:"
        origin = f"{topic or 'everything'} from {url}"
        # A restore that fails or is cancelled may have been carried out in part.
        detail = UNCONFIRMED + origin
        try:
            reply = await or_abort(storage.restore(restore, _timeout_s(context)), context)
            assert reply.restore_point is not None
            detail = f"{origin}/{reply.restore_point.key}"
        finally:
            if not request.validate_only:
                event = AuditEvent.of_caller(AuditKind.RESTORE, caller, resource=resource, detail=detail)
                storage.on_audit_event.run(event)
        await self._admin.catch_up()
        return pb.RestoreResponse(restore_point=_replied_point(reply), notes=reply.notes)

    async def _checked_url(self, context: Context, url: str, *names: str) -> str:
        """Return the store of a request. End the call if the request is invalid or the caller's right is in doubt."""
        # Errors repeat names, and must fit into a call's trailers.
        if (length := max(map(len, names), default=0)) > MAX_NAME_LENGTH:
            reason = f"a name in the request has {length} characters: the maximum is {MAX_NAME_LENGTH}"
            await abort(context, InvalidRequestError(reason))
        try:
            await self._admin.confirm_acls()
            return self._backups.storage.runtime.catalog.checked_url(url)
        except OttlaError as error:
            await abort(context, error)

    def _may_see_stores(self, context: Context) -> bool:
        """Return whether the caller may see URLs, and errors that name objects and topics."""
        return self._backups.authorizer.allows(self._caller(context), STORE_CHANGE, *THE_CLUSTER)


def _timeout_s(context: Context) -> float:
    """Stay below the caller's timeout, so that it still receives the reason for a failure."""
    left_s = min(context.time_remaining() or DEFAULT_TIMEOUT_S, MAX_TIMEOUT_S)
    return max(left_s - RESPONSE_RESERVE_S, left_s / 2)


def _replied_point(reply: StorageReply) -> pb.RestorePoint:
    assert reply.restore_point is not None
    return _restore_point(reply.restore_point, damaged=reply.is_damaged)


def _restore_point(point: RestorePoint, *, damaged: bool = False) -> pb.RestorePoint:
    return pb.RestorePoint(
        key=point.key,
        cluster_id=point.cluster_id,
        time_ms=point.time_ms,
        topics=point.topics,
        partitions=point.partitions,
        size_bytes=point.size_bytes,
        sequence=point.sequence,
        incomplete_partitions=point.incomplete_partitions,
        damaged=damaged,
    )


def _remote_loss(loss: PartitionLoss) -> pb.RemoteLoss:
    topic_id, partition = loss.identity
    message = pb.RemoteLoss(topic=loss.topic, topic_id=str(topic_id), partition=partition, description=str(loss))
    if loss.loss is not None:
        message.first_offset, message.last_offset = loss.loss.start_offset, loss.loss.end_offset - 1
    return message


async def _topic_id(context: Context, text: str) -> UUID:
    try:
        return UUID(text)
    except ValueError:
        await abort(context, InvalidRequestError(f"{text[:50]!r} is not a topic id: take one from the list"))
