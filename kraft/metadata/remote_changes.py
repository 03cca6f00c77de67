"""Commits uploads, start offsets and losses. A deposed leader is fenced here, so it leaves only unused objects."""

from collections.abc import Iterable

from msgspec.structs import replace

from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.effective_config import store_url, topic_value
from ottla.kraft.metadata.errors import InvalidConfigError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import RemoteLogRecord
from ottla.kraft.metadata.remote_config import TIERED_KEY, URL_KEY
from ottla.kraft.metadata.remote_log import Loss, LossState, ObjectChain, RemoteLog, RemoteState, overlap, without
from ottla.kraft.metadata.replies import Done
from ottla.kraft.metadata.requests import (
    AlterRemoteLogs,
    CommitRestorePoint,
    LossAcceptance,
    LossReport,
    RemoteLogChange,
)

LOSSES_MAX = 16
"""The maximum number of losses per partition. Further ones are merged; the leader lists them when there is room."""


def alter_remote_logs(draft: Draft, request: AlterRemoteLogs) -> ControllerResult:
    """Apply the changes that are not outdated."""
    for change in request.changes:
        registration = draft.delta.partition(change.topic_id, change.partition)
        if registration is None:
            continue
        old = draft.delta.remote_log(change.topic_id, change.partition)
        match change:
            case RemoteLogChange():
                new = _changed(old, change) if registration.leader_epoch == change.leader_epoch else old
            case LossReport():
                unknown = (
                    loss for loss in change.losses if without(loss.offsets, (known.offsets for known in old.losses))
                )
                new = with_losses(old, (*old.losses, *unknown))
            case LossAcceptance():
                new = _accepted(old, change)
        if new != old:
            draft.emit(RemoteLogRecord(topic_id=change.topic_id, partition=change.partition, log=new))
    if any(isinstance(change, LossReport) for change in request.changes):
        point = draft.image.last_restore_point
        draft.emit(replace(point, is_damaged=True, loss_reports=point.loss_reports + 1))
    return draft.result(Done())


def _changed(log: RemoteLog, change: RemoteLogChange) -> RemoteLog:
    start_offset, losses = max(log.start_offset, change.start_offset), log.losses
    if change.successor is not None and change.successor.version == log.version + 1:
        # A loss that was reported since the leader has read the metadata stays.
        log, losses = change.successor, (*change.successor.losses, *(set(losses) - set(change.known_losses)))
    chains = tuple(chain for chain in log.chains if chain.end_offset > start_offset)
    gaps = tuple(gap for gap in log.gaps if gap[1] > start_offset)
    return with_losses(replace(log, start_offset=start_offset, chains=chains, gaps=gaps), losses)


def with_losses(log: RemoteLog, losses: Iterable[Loss]) -> RemoteLog:
    """Return a log with these losses, as far as it has their offsets. Adjacent ones of the same state become one."""
    merged: list[Loss] = []
    for loss in sorted(losses, key=lambda loss: (loss.start_offset, loss.end_offset, loss.state, loss.reason)):
        if not (offsets := overlap(loss.offsets, log.offsets)):
            continue
        if merged and merged[-1].state is loss.state and merged[-1].end_offset >= offsets.start:
            merged[-1] = replace(merged[-1], end_offset=max(merged[-1].end_offset, offsets.stop))
        elif len(merged) == LOSSES_MAX:
            merged[-1] = replace(
                merged[-1], end_offset=max(merged[-1].end_offset, offsets.stop), state=LossState.SUSPECTED
            )
        else:
            merged.append(replace(loss, start_offset=offsets.start, end_offset=offsets.stop))
    return replace(log, losses=tuple(merged))


def _accepted(log: RemoteLog, change: LossAcceptance) -> RemoteLog:
    if change.offsets is None:
        is_waiting = log.state is RemoteState.SEARCHING
        return replace(log, state=RemoteState.SERVING, version=log.version + 1) if is_waiting else log
    for loss in log.losses:
        if loss.state is LossState.CONFIRMED and loss.offsets == range(*change.offsets):
            log = log.with_chain(ObjectChain.without_records(loss.offsets))
            return replace(log, version=log.version + 1, losses=tuple(other for other in log.losses if other != loss))
    return log


def commit_restore_point(draft: Draft, request: CommitRestorePoint) -> ControllerResult:
    """Note the newest restore point, so that every node knows its state without asking the store."""
    point, last = request.restore_point, draft.image.last_restore_point
    if point.sequence >= last.sequence:
        is_damaged = point.is_damaged or point.loss_reports != last.loss_reports
        draft.emit(replace(point, is_damaged=is_damaged, loss_reports=last.loss_reports))
    return draft.result(Done())


def begin_searches(draft: Draft) -> None:
    """Make the leaders of tiered topics look in the store after a loss of metadata: it may have the only copy."""
    if not store_url(draft.image):
        return
    for topic, number, _ in draft.image.partitions():
        log = draft.image.remote_log(topic.topic_id, number)
        is_tiered = log.freed_offset > log.start_offset or topic_value(draft.config_layers(topic.name), TIERED_KEY)
        if is_tiered and not log.is_downloading:
            log = replace(log, state=RemoteState.SEARCHING, version=log.version + 1)
            draft.emit(RemoteLogRecord(topic_id=topic.topic_id, partition=number, log=log))


def check_store_is_unused(image: MetadataImage) -> None:
    """Raise InvalidConfigError if records are only in an object store."""
    for topic_id, logs in image.remote_logs.items():
        for number, log in logs.items():
            if not log.is_downloading and (remote := log.only_remote(log.freed_offset)):
                name = image.topics_by_id[topic_id].name
                raise InvalidConfigError(
                    f"{URL_KEY} cannot be unset: records of {name}-{number} before offset {remote[-1].stop} are only "
                    "in the object store; set another URL, or delete the topic or these records first"
                )
