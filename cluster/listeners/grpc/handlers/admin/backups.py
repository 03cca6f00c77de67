"""AdminService's methods for backups and restores."""

from itertools import groupby
from uuid import UUID

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.limits.request_bounds import ENTRIES_MAX
from ottla.cluster.listeners.grpc.calls import Call
from ottla.cluster.listeners.grpc.errors import to_proto
from ottla.cluster.object_storage.keys import RestorePoint
from ottla.cluster.object_storage.messages import Restore, StorageReply
from ottla.cluster.object_storage.service import ObjectStorageService, PartitionLoss
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.cluster.security.audit.changes import UNCONFIRMED
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import THE_CLUSTER
from ottla.cluster.security.authorization.requirements import STORE_CHANGE
from ottla.cluster.services.admin import AdminService
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.topic_names import MAX_NAME_LENGTH
from ottla.v1 import admin_pb2 as pb

DEFAULT_TIMEOUT_S, MAX_TIMEOUT_S = 60.0, 3600.0
RESPONSE_RESERVE_S = 3.0
PROBLEMS_MAX, LOSSES_MAX, TOPICS_MAX = 10, 100, 100


class GrpcBackups:
    """Describes the backup, and writes, verifies and restores restore points."""

    def __init__(self, admin: AdminService, storage: ObjectStorageService, authorizer: Authorizer) -> None:
        self._admin = admin
        self._storage = storage
        self._authorizer = authorizer

    async def DescribeBackup(self, _request: pb.DescribeBackupRequest, call: Call) -> pb.DescribeBackupResponse:
        """Return the state of the backup. Unless it is stale, it includes every restore that has been answered."""
        is_current = await self._admin.catch_up()
        status = await self._storage.status()
        response = pb.DescribeBackupResponse(
            enabled=bool(status.url),
            interval_ms=status.interval_ms,
            restore_point_ms=status.restore_point_ms,
            listed_ms=status.listed_ms,
            overdue=self._storage.restore_point_age().is_overdue,
            remote_bytes=status.remote_bytes,
            depends_on_source=bool(status.sources),
            source_bytes=status.source_bytes,
            downloading_partitions=status.downloading_partitions,
            stale=not is_current,
        )
        if status.download_bytes:
            response.download_bytes = max(status.download_bytes - await self._storage.downloaded_bytes(), 0)
        store_only = await self._storage.store_only_topics()
        response.store_only_topic_count = len(store_only)
        losses = [loss for loss in status.losses if loss.needs_operator]
        response.loss_count = len(losses)
        problems = [*map(str, (losses or status.losses)[:PROBLEMS_MAX]), *status.problems]
        if (more := len(losses or status.losses) - PROBLEMS_MAX) > 0:
            problems.append(f"there are {more} more losses")
        problems += await self._storage.problems()
        if may_see_stores(self._authorizer, call):
            response.url = status.url
            response.sources.extend(status.sources)
            response.store_only_topics.extend(store_only[:TOPICS_MAX])
            response.problems.extend(problems)
            response.losses.extend(map(_remote_loss, losses[:LOSSES_MAX]))
        elif problems:
            response.problems.append("the backup has problems, which a client with ALTER on the cluster can see")
        return response

    async def AcceptRemoteLoss(self, request: pb.AcceptRemoteLossRequest, call: Call) -> pb.AcceptRemoteLossResponse:
        """Give up records that are lost in the store."""
        await self._admin.confirm_acls()
        await self._admin.catch_up()
        loss, storage = request.loss, self._storage
        identity = TopicIdPartition(_topic_id(loss.topic_id), loss.partition)
        offsets = range(loss.first_offset, loss.last_offset + 1) if loss.HasField("first_offset") else None
        accepted = await storage.accept_loss(identity, offsets)
        extent = f"{loss.first_offset}-{loss.last_offset}" if offsets else "unknown"
        resource = f"remote records:{accepted.topic}-{loss.partition}:{extent}"
        storage.on_audit_event.run(AuditEvent.of_caller(AuditKind.RECORDS_DELETED, call.caller, resource=resource))
        return pb.AcceptRemoteLossResponse()

    async def ListRestorePoints(
        self, request: pb.ListRestorePointsRequest, _call: Call
    ) -> pb.ListRestorePointsResponse:
        """List the newest restore points in a store."""
        url = await self._checked_url(request.url, request.topic)
        catalog = self._storage.runtime.catalog
        stored = await catalog.restore_points(url)
        points = [
            point
            async for point in in_slices(stored)
            if request.cluster_id in ("", point.cluster_id)
            and (not request.HasField("at_ms") or point.time_ms <= request.at_ms)
        ]
        if request.topic:
            topics, errors = await catalog.topics_named(url, points, request.topic)
            if errors:
                error = next(iter(errors.values()))
                raise InvalidRequestError(f"{error}: delete this object, or give a time with --at")
            listed = [
                _restore_point(point._replace(topics=1, partitions=topic.partitions, size_bytes=topic.size_bytes))
                for point, topic in topics.items()
            ]
            for message, point, topic in zip(listed, topics, topics.values(), strict=True):
                message.key, message.topic_id = point.key, str(topic.topic_id)
                message.damaged = bool(await catalog.known_losses(url, point, request.topic))
            return pb.ListRestorePointsResponse(restore_points=listed)
        damaged = set[RestorePoint]()
        for _, of_cluster in groupby(points[-ENTRIES_MAX:], key=lambda point: point.cluster_id):
            damaged |= await catalog.damaged_points(url, list(of_cluster))
        newest = [_restore_point(point, damaged=point in damaged) async for point in in_slices(points[-ENTRIES_MAX:])]
        return pb.ListRestorePointsResponse(restore_points=newest, omitted=len(points) - len(newest))

    async def CreateRestorePoint(
        self, _request: pb.CreateRestorePointRequest, call: Call
    ) -> pb.CreateRestorePointResponse:
        """Write a restore point now."""
        await self._admin.confirm_acls()
        await self._admin.catch_up()
        try:
            reply = await self._storage.create_restore_point(_timeout_s(call))
        except OttlaError as error:
            return pb.CreateRestorePointResponse(error=to_proto(error))
        return pb.CreateRestorePointResponse(restore_point=_replied_point(reply))

    async def VerifyRestorePoint(
        self, request: pb.VerifyRestorePointRequest, _call: Call
    ) -> pb.VerifyRestorePointResponse:
        """Read the next part of a restore point back."""
        url = await self._checked_url(request.url, request.key)
        position = request.position.partitions, request.position.offset
        part = await self._storage.runtime.verifier.verify(url, request.key, position)
        response = pb.VerifyRestorePointResponse(size_bytes=part.size_bytes, problems=part.problems)
        if part.position is not None:
            response.position.partitions, response.position.offset = part.position
        return response

    async def Restore(self, request: pb.RestoreRequest, call: Call) -> pb.RestoreResponse:
        """Restore the metadata of a cluster or of one topic."""
        topic, new_name, storage = request.topic, request.new_name, self._storage
        url = await self._checked_url(request.url, request.cluster_id, topic, new_name)
        at_ms = request.at_ms if request.HasField("at_ms") else None
        topic_id = _topic_id(request.topic_id) if request.topic_id else None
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
            request.allow_insecure,
        )
        caller, resource = call.caller, f"topic:{new_name or topic}" if topic else "cluster:"
        origin = f"{topic or 'everything'} from {url}"
        # A restore that fails or is cancelled may have been carried out in part.
        detail = UNCONFIRMED + origin
        try:
            reply = await storage.restore(restore, _timeout_s(call))
            assert reply.restore_point is not None
            detail = f"{origin}/{reply.restore_point.key}"
        finally:
            if not request.validate_only:
                event = AuditEvent.of_caller(AuditKind.RESTORE, caller, resource=resource, detail=detail)
                storage.on_audit_event.run(event)
        await self._admin.catch_up()
        return pb.RestoreResponse(restore_point=_replied_point(reply), notes=reply.notes)

    async def _checked_url(self, url: str, *names: str) -> str:
        """Return the store of a request. Raises OttlaError if it is invalid or the caller's right is in doubt."""
        # Errors repeat names, and must fit into a call's trailers.
        if (length := max(map(len, names), default=0)) > MAX_NAME_LENGTH:
            reason = f"a name in the request has {length} characters: the maximum is {MAX_NAME_LENGTH}"
            raise InvalidRequestError(reason)
        await self._admin.confirm_acls()
        return self._storage.runtime.catalog.checked_url(url)


def may_see_stores(authorizer: Authorizer, call: Call) -> bool:
    """Return whether the caller may see URLs, and errors that name objects and topics."""
    return authorizer.allows(call.caller, STORE_CHANGE, *THE_CLUSTER)


def _timeout_s(call: Call) -> float:
    """Stay below the caller's timeout, so that it still receives the reason for a failure."""
    left_s = min(call.time_remaining() or DEFAULT_TIMEOUT_S, MAX_TIMEOUT_S)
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


def _topic_id(text: str) -> UUID:
    try:
        return UUID(text)
    except ValueError:
        raise InvalidRequestError(f"{text[:50]!r} is not a topic id: take one from the list") from None
