"""The coordinator's side of a pause or a purge: it checks the group's members, and has the controller store the change.

A change returns when this node has applied it. Pull is served here, too, so it obeys before the client has the answer.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.groups import controls
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.groups.errors import GroupIdNotFoundError, NonEmptyGroupError
from ottla.cluster.messaging.control.control_messages import (
    ATTEMPT_S,
    CheckLimits,
    CheckPurge,
    ControlQuery,
    ControlReply,
    Pause,
    Purge,
    Resume,
)
from ottla.cluster.messaging.control.purge_members import PurgeMembers
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.admin import AdminService
from ottla.common.clock import Clock
from ottla.common.wording import counted
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.group_controls import pause_of
from ottla.kraft.metadata.records import GroupPause
from ottla.kraft.metadata.requests import ClearGroupControl, MarkPurged, SetGroupPause
from ottla.retries import topic_names

NAMED_MEMBERS_MAX = 10
SWEEP_S = 60.0
_WHO_FOLLOWS = "only Pull, Consume and the handlers of release 0.7 or later do"


class ControlService:
    """Answers for the groups that this node coordinates."""

    def __init__(self, coordinators: Coordinators, admin: AdminService, members: PurgeMembers, clock: Clock) -> None:
        self._coordinators = coordinators
        self._admin = admin
        self._members = members
        self._clock = clock

    async def handle_rpc(self, query: ControlQuery) -> ControlReply:
        """Answer a request of any node. Raises CoordinatorError, and the errors of the controller."""
        coordinator = self._coordinators.shard(query.group).require_loaded()
        match query:
            case Pause(group, client, duration_ms):
                _check_members(coordinator, group, "paused")
                now_ms = self._clock.wall_ms()
                pause = GroupPause(client.principal, now_ms, now_ms + duration_ms if duration_ms else None)
                await self._admin.change(client, SetGroupPause(group=group, pause=pause), ATTEMPT_S)
                return ControlReply(pause)
            case Resume(group, client):
                # A pause outlives a group whose offsets have expired.
                if group not in self._admin.image.group_controls:
                    _require_group(coordinator, group)
                ended = pause_of(self._admin.image, group, self._clock.wall_ms())
                await self._admin.change(client, SetGroupPause(group=group), ATTEMPT_S)
                return ControlReply(ended)
            case CheckLimits(group):
                _refuse_share_group(coordinator, group, "limited")
                ignoring = controls.ignoring_limits(coordinator, group)
                _refuse_members(group, "limited", ignoring, "only Pull does")
                return ControlReply()
            case CheckPurge(group):
                _check_members(coordinator, group, "purged")
                offsets = tuple((*where, each.offset) for where, each in coordinator.offsets.of(group).items())
                return ControlReply(topics=self._topics(coordinator, group), offsets=offsets)
            case Purge():
                await self._purge(coordinator, query)
                return ControlReply()

    async def run_sweeps(self) -> None:
        """Remove the controls of expired groups until cancelled. A pause that still holds stays, for new workers."""
        while True:
            await asyncio.sleep(SWEEP_S)
            yield_budget = YieldBudget()
            for group in self._admin.image.group_controls:
                await yield_budget.pause()
                # Another node coordinates the group, or the next sweep tries again.
                with suppress(OttlaError):
                    if self._is_obsolete(group):
                        await self._admin.change(THIS_BROKER, ClearGroupControl(group=group), ATTEMPT_S)

    def _is_obsolete(self, group: str) -> bool:
        image = self._admin.image
        if image.restore.key and not image.restore.completed_ms:
            # The offsets are restored last.
            return False
        exists = self._coordinators.shard(group).require_loaded().exists(group)
        return not exists and pause_of(image, group, self._clock.wall_ms()) is None

    def _topics(self, coordinator: Coordinator, group: str) -> tuple[str, ...]:
        """Return the topics with jobs. The records of a schedule are its state, so they are never purged."""
        topics = {topic for topic, _ in coordinator.offsets.of(group)} & self._admin.image.topics_by_name.keys()
        return tuple(sorted(topic for topic in topics if not topic_names.is_schedule(topic)))

    async def _purge(self, coordinator: Coordinator, query: Purge) -> None:
        group = query.group
        _check_members(coordinator, group, "purged")
        if not set(query.topics).issubset(self._topics(coordinator, group)):
            raise InvalidRequestError(f"group {group} no longer has offsets in a topic of this plan: make a new plan")
        offsets = {(topic, number): each.offset for (topic, number), each in coordinator.offsets.of(group).items()}
        if any(offsets.get((topic, number), 0) < start for topic, number, start in query.starts if start > 0):
            # The mark would also cover the jobs of the replay, which were not counted.
            raise InvalidRequestError(f"group {group} was reset or deleted since this plan was made: make a new plan")
        await self._admin.change(query.client, MarkPurged(group=group, ends=query.ends, topics=query.topics), ATTEMPT_S)
        read = coordinator.groups.kind_of(group).subscribed_topics(group)
        if unread := tuple(topic for topic in query.topics if topic not in read):
            self._members.start(group, unread)


def _check_members(coordinator: Coordinator, group: str, done: str) -> None:
    _require_group(coordinator, group)
    _refuse_share_group(coordinator, group, done)
    _refuse_members(group, done, controls.ignoring_pauses(coordinator, group), _WHO_FOLLOWS)


def _require_group(coordinator: Coordinator, group: str) -> None:
    if not coordinator.exists(group):
        raise GroupIdNotFoundError(f"there is no group {group}: `ottla groups list` has the names")


def _refuse_share_group(coordinator: Coordinator, group: str, done: str) -> None:
    if group in coordinator.groups.share.groups:
        raise InvalidRequestError(f"{group} is a share group, which cannot be {done}: stop its members instead")


def _refuse_members(group: str, done: str, ignoring: Sequence[str], who_follows: str) -> None:
    if ignoring:
        names = ", ".join(ignoring[:NAMED_MEMBERS_MAX]) + ", ..." * (len(ignoring) > NAMED_MEMBERS_MAX)
        raise NonEmptyGroupError(
            f"group {group} cannot be {done}, because {counted(len(ignoring), 'member')} would not follow that "
            f"({who_follows}): stop {names}"
        )
