"""A group's pause, purge and limits as its coordinator sees them, and which members would ignore them. Pure.

The members do the work: nodes for the clients of Consume and Pull, and apps for their handlers. Any other member reads
the logs itself, so nothing can hold it back. A member's id tells which kind it is.
"""

from collections.abc import Callable
from typing import NamedTuple

from ottla.cluster.groups.consumer.host import host_of, serves_pull
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.views import described
from ottla.common.member_ids import HANDLERS_PREFIX
from ottla.kraft.metadata.group_config import NO_LIMITS, PullLimits, limits_of
from ottla.kraft.metadata.group_controls import pause_of, purged_end
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import GroupPause
from ottla.retries import topic_names
from ottla.retries.core.control import PurgeMark


class ControlView(NamedTuple):
    """What applies to a group now, and the ids of the members that ignore some of it."""

    pause: GroupPause | None
    limits: PullLimits
    ignoring: list[str]


def purge_mark(image: MetadataImage, group: str, topic: str, partition: int) -> PurgeMark:
    """Return what is purged in a partition."""
    if not (end := purged_end(image, group, topic, partition)):
        return PurgeMark()
    retry_log_end = purged_end(image, group, topic_names.retry_log(group, topic), partition)
    return PurgeMark(str(image.topics_by_name[topic].topic_id), end, retry_log_end)


def member_ids(coordinator: Coordinator, group: str) -> list[str]:
    """Return the members of a consumer group, and none if it does not exist.

    They include uncommitted changes, because the coordinator accepts a reset or a deletion by those.
    """
    if (consumer_group := coordinator.groups.consumer.groups.get(group)) is not None:
        return list(consumer_group.current.members)
    return [member.member_id for member in described(coordinator, group).members] if coordinator.exists(group) else []


def ignoring_pauses(coordinator: Coordinator, group: str) -> list[str]:
    """Return the members that would get jobs in spite of a pause or a purge."""
    return _ignoring(coordinator, group, lambda name: host_of(name) is not None or name.startswith(HANDLERS_PREFIX))


def ignoring_limits(coordinator: Coordinator, group: str) -> list[str]:
    """Return the members whose jobs no limit would count."""
    return _ignoring(coordinator, group, serves_pull)


def _ignoring(coordinator: Coordinator, group: str, follows: Callable[[str], bool]) -> list[str]:
    # The id of a classic member promises nothing: it begins with whatever client id its user has chosen.
    if (consumer_group := coordinator.groups.consumer.groups.get(group)) is None:
        return member_ids(coordinator, group)
    members = consumer_group.current.members
    return [name for name, member in members.items() if member.classic is not None or not follows(name)]


def control_view(coordinator: Coordinator, image: MetadataImage, group: str, now_ms: int) -> ControlView | None:
    """Return None for a group that has no pause, no limit, and no purge ahead of its offsets."""
    pause, limits = pause_of(image, group, now_ms), limits_of(image, group)
    if limits != NO_LIMITS:
        return ControlView(pause, limits, ignoring_limits(coordinator, group))
    if pause is not None or _has_purge_ahead(coordinator, image, group):
        return ControlView(pause, limits, ignoring_pauses(coordinator, group))
    return None


def _has_purge_ahead(coordinator: Coordinator, image: MetadataImage, group: str) -> bool:
    offsets = coordinator.offsets.of(group) if group in image.group_controls else {}
    return any(committed.offset < purged_end(image, group, *partition) for partition, committed in offsets.items())
