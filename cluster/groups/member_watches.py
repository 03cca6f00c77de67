"""Members that keep a `WatchMember` call open, over which the coordinator requests heartbeats.

Without it, a member would learn only with its next heartbeat, seconds later, that it must release partitions, or that
partitions for which it waits are free.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from ottla.cluster.groups.consumer.state import ConsumerGroupState
from ottla.cluster.groups.coordinator import Coordinator

SETTLE_S = 0.1
"""The coordinator requests heartbeats after the group has not changed for this long. When many processes start
together, each new one would otherwise make the earlier ones release partitions.
"""
SETTLE_MAX_WAIT_S = 1.0
"""The maximum delay, for groups that change constantly."""


class _WatchedMember:
    """A member with an open `WatchMember` call."""

    def __init__(self) -> None:
        self.needs_heartbeat = asyncio.Event()
        self.is_requested = False
        """Whether a requested heartbeat has not arrived yet."""

    def request_heartbeat(self) -> None:
        self.is_requested = True
        self.needs_heartbeat.set()


class _WatchedGroup:
    """The watched members of a group."""

    def __init__(self) -> None:
        self.members: dict[str, _WatchedMember] = {}
        self.requested_epoch = -1
        """The group epoch when heartbeats were last requested."""
        self.seen_epoch = -1
        self.check_scheduled_s: float | None = None
        """When the pending check was scheduled, or None if there is none."""


class MemberWatches:
    """Requests a heartbeat from each member whose heartbeat would change something."""

    def __init__(self) -> None:
        self._groups: dict[str, _WatchedGroup] = {}

    @contextmanager
    def watching(self, coordinator: Coordinator, group_id: str, member_id: str) -> Iterator[asyncio.Event]:
        """Provide an event that is set when the member should send a heartbeat."""
        group = self._groups.setdefault(group_id, _WatchedGroup())
        member = group.members[member_id] = _WatchedMember()
        # Something may have changed since the member's last heartbeat.
        self.group_changed(coordinator, group_id)
        try:
            yield member.needs_heartbeat
        finally:
            if group.members.get(member_id) is member:
                del group.members[member_id]
            if not group.members and self._groups.get(group_id) is group:
                del self._groups[group_id]

    def heartbeat_answered(self, coordinator: Coordinator, group_id: str, member_id: str) -> None:
        """Allow another request after a member's heartbeat was answered: the group may have changed in the meantime."""
        group = self._groups.get(group_id)
        member = None if group is None else group.members.get(member_id)
        if member is not None and member.is_requested:
            member.is_requested = False
            self.group_changed(coordinator, group_id)

    def group_changed(self, coordinator: Coordinator, group_id: str) -> None:
        """Request heartbeats from the members that a change affects, at once or when the membership has settled."""
        group = self._groups.get(group_id)
        if group is not None and group.check_scheduled_s is None:
            loop = asyncio.get_running_loop()
            group.check_scheduled_s = loop.time()
            loop.call_soon(self._check_group, coordinator, group_id, group)

    def _check_group(self, coordinator: Coordinator, group_id: str, group: _WatchedGroup) -> None:
        assert group.check_scheduled_s is not None
        consumer_group = coordinator.groups.consumer.groups.get(group_id)
        if consumer_group is not None:
            state, loop = consumer_group.committed, asyncio.get_running_loop()
            is_settled = state.epoch in (group.seen_epoch, group.requested_epoch)
            group.seen_epoch = state.epoch
            if not is_settled and loop.time() < group.check_scheduled_s + SETTLE_MAX_WAIT_S:
                loop.call_later(SETTLE_S, self._check_group, coordinator, group_id, group)
                return
            group.requested_epoch = state.epoch
            _request_heartbeats(group.members, state)
        group.check_scheduled_s = None


def _request_heartbeats(members: dict[str, _WatchedMember], state: ConsumerGroupState) -> None:
    for member_id, member in members.items():
        if not member.is_requested and state.needs_heartbeat(member_id):
            member.request_heartbeat()
        if member.is_requested and state.epoch > state.assignment_epoch:
            # Its heartbeat computes a new target assignment, after which the others are checked again.
            return
