"""Commits uploads and start offsets. A deposed leader is fenced here, so it leaves only objects that nothing names."""

from msgspec.structs import replace

from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.records import OBJECT_STORAGE_LEVEL, RemoteLogRecord
from ottla.kraft.metadata.remote_log import RemoteLog
from ottla.kraft.metadata.replies import Done
from ottla.kraft.metadata.requests import AlterRemoteLogs, CommitRestorePoint, RemoteLogChange


def alter_remote_logs(draft: Draft, request: AlterRemoteLogs) -> ControllerResult:
    """Apply the changes that are not outdated. Raises UnsupportedMetadataLevelError."""
    draft.require_level(OBJECT_STORAGE_LEVEL, "backups")
    for change in request.changes:
        registration = draft.delta.partition(change.topic_id, change.partition)
        if registration is not None and registration.leader_epoch == change.leader_epoch:
            old = draft.delta.remote_log(change.topic_id, change.partition)
            if (new := _changed(old, change)) != old:
                draft.emit(RemoteLogRecord(topic_id=change.topic_id, partition=change.partition, log=new))
    return draft.result(Done())


def _changed(log: RemoteLog, change: RemoteLogChange) -> RemoteLog:
    start_offset = max(log.start_offset, change.start_offset)
    if change.successor is not None and change.successor.version == log.version + 1:
        log = change.successor
    return replace(log, start_offset=start_offset, chains=log.chains_from(start_offset))


def commit_restore_point(draft: Draft, request: CommitRestorePoint) -> ControllerResult:
    """Note the newest restore point, so that every node knows its age without asking the store."""
    draft.emit(request.restore_point)
    return draft.result(Done())
