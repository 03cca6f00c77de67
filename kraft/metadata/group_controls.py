"""The pause and the purge of a group. Pure.

They are metadata and not part of the group's commits, because every node that hosts a member must learn of them at
once, and because only a partition's owner may commit.

A purge is a mark: the owners finish what lies below it. The mark must never cover a record that was published after
the count. So it names the topic's id, and it is void in a partition that may have lost records since.
"""

from bisect import bisect_left
from collections.abc import Iterator
from uuid import UUID

from msgspec.structs import replace

from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import GroupControl, GroupPause, PartitionEnd
from ottla.kraft.metadata.replies import Done
from ottla.kraft.metadata.requests import ClearGroupControl, MarkPurged, SetGroupPause
from ottla.kraft.metadata.required_level import require_level


def pause_of(image: MetadataImage, group: str, now_ms: int) -> GroupPause | None:
    """Return a group's pause, unless it has ended."""
    control = image.group_controls.get(group)
    return control.pause if control is not None and control.pause is not None and control.pause.holds(now_ms) else None


def purged_end(image: MetadataImage, group: str, topic: str, partition: int) -> int:
    """Return the offset at which a group's purges end in a topic or a retry log; 0 without any."""
    control, known = image.group_controls.get(group), image.topic(topic)
    if control is None or known is None:
        return 0
    index = bisect_left(control.purged, (known.topic_id, partition), key=_partition_of)
    for end in control.purged[index : index + 1]:
        if _partition_of(end) == (known.topic_id, partition) and is_valid(image, end):
            return end.offset
    return 0


def is_valid(image: MetadataImage, end: PartitionEnd) -> bool:
    """Return whether the offsets before an end still have the records that were counted."""
    partition = image.partition(end.topic_id, end.partition)
    return partition is not None and partition.unclean_epoch <= end.leader_epoch


def set_pause(draft: Draft, request: SetGroupPause) -> ControllerResult:
    """Replace or remove a group's pause."""
    require_level(draft.image.metadata_level, "pausing a group")
    return _store(draft, replace(_control(draft, request.group), pause=request.pause))


def mark_purged(draft: Draft, request: MarkPurged) -> ControllerResult:
    """Add a purge to the earlier ones. No end falls, so a request that is repeated late changes nothing."""
    require_level(draft.image.metadata_level, "purging a group")
    control = _control(draft, request.group)
    valid = sorted(end for end in (*control.purged, *request.ends) if end.offset and is_valid(draft.image, end))
    highest = {_partition_of(end): end for end in valid}
    return _store(draft, replace(control, purged=tuple(highest.values())))


def clear(draft: Draft, request: ClearGroupControl) -> ControllerResult:
    """Forget a purge after a reset, or everything after the group's deletion."""
    if request.partitions is None:
        return _store(draft, GroupControl(group=request.group))
    control, cleared = _control(draft, request.group), set(request.partitions)
    kept = tuple(end for end in control.purged if _partition_of(end) not in cleared)
    return _store(draft, replace(control, purged=kept))


def restored_controls(saved: MetadataImage) -> Iterator[GroupControl]:
    """Yield the records for a restored cluster. A log may end before its mark, and new records continue there."""
    for control in saved.group_controls.values():
        purged = tuple(
            end._replace(offset=min(end.offset, saved.remote_log(end.topic_id, end.partition).end_offset))
            for end in control.purged
            if is_valid(saved, end)
        )
        yield replace(control, purged=purged)


def _partition_of(end: PartitionEnd) -> tuple[UUID, int]:
    return end.topic_id, end.partition


def _control(draft: Draft, group: str) -> GroupControl:
    return draft.image.group_controls.get(group) or GroupControl(group=group)


def _store(draft: Draft, control: GroupControl) -> ControllerResult:
    if control != _control(draft, control.group):
        draft.emit(control)
    return draft.result(Done())
