"""The interface between a coordinator and each kind of group. Pure; model: Kafka's `Group`."""

from collections.abc import Mapping
from typing import NamedTuple, Protocol

from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.member_connections import Disconnection
from ottla.cluster.groups.records.group_record import GroupRecord, Key
from ottla.cluster.groups.step import GroupStep
from ottla.wire.messages.offset_commit import OffsetCommitRequest

CLASSIC = "classic"
CONSUMER = "consumer"
SHARE = "share"


class MemberView(NamedTuple):
    """A member as DescribeGroups shows it. Its metadata and assignment are encoded as in its protocol."""

    member_id: str
    instance_id: str | None
    client_id: str
    host: str
    metadata: bytes
    assignment: bytes


class GroupView(NamedTuple):
    """A group as DescribeGroups shows it, with Kafka's names for its type and state."""

    group_id: str
    group_type: str
    state: str
    protocol_type: str
    protocol: str
    members: tuple[MemberView, ...] = ()
    since_wall_ms: int = -1
    """The time of the last state change, or -1 if it is unknown."""


class OffsetRetention(NamedTuple):
    """What protects a group's offsets from expiry (KIP-211)."""

    subscribed: frozenset[str] = frozenset()
    """The topics that the group reads. Their offsets do not expire."""
    empty_since_wall_ms: int = -1
    """When the last member left, or -1 if the group has members or never had any."""


class GroupKind(Protocol):
    """Holds a coordinator's groups of one kind, and does for them what does not depend on their members' protocol.

    `GroupTable` lists the kinds, and finds the one that has a group. The requests of members are not part of this
    interface, because each kind has its own. Refusals are raised as CoordinatorError before anything changes.

    A kind without committed offsets raises GroupIdNotFoundError in `check_commit` and `check_delete_offsets`. Its
    groups then have no offsets, so `may_read` can return False and `offset_retention` None.
    """

    @property
    def groups(self) -> Mapping[str, object]:
        """The groups by id."""
        ...

    def owns_key(self, key: Key) -> bool:
        """Return whether records with this key describe groups of this kind."""
        ...

    def load(self, record: GroupRecord, now: Timestamps) -> None:
        """Apply a record that an earlier coordinator wrote."""
        ...

    def loaded(self, now: Timestamps) -> None:
        """Start serving after all records were loaded."""
        ...

    def is_abandoned(self, group_id: str) -> bool:
        """Return whether the group exists without members or pending joins. It expires with its last offset."""
        ...

    def delete(self, group_id: str) -> GroupStep:
        """Delete a group without members. Raises NonEmptyGroupError."""
        ...

    # Sessions

    def next_deadline_ms(self, group_id: str) -> int | None:
        """Return when `expire` must be called next, or None if no timeout is pending."""
        ...

    def expire(self, group_id: str, now: Timestamps) -> GroupStep:
        """Process the timeouts that are due."""
        ...

    def member_disconnected(self, disconnection: Disconnection, now: Timestamps) -> GroupStep:
        """Shorten a member's session because its connection broke."""
        ...

    # Descriptions

    def describe(self, group_id: str) -> GroupView:
        """Return what administrators see of a group."""
        ...

    def member_count(self, group_id: str) -> int:
        """Return the number of members, for metrics."""
        ...

    def subscribed_topics(self, group_id: str) -> frozenset[str]:
        """Return the topics to which the members have subscribed, as far as they are known."""
        ...

    # Committed offsets

    def check_commit(self, request: OffsetCommitRequest, now: Timestamps, *, has_offsets: bool) -> None:
        """Check that the client may commit these offsets. `has_offsets` says whether the group has any yet."""
        ...

    def check_fetch(self, group_id: str, member_id: str | None, member_epoch: int) -> None:
        """Check that the client may fetch the group's offsets."""
        ...

    def check_delete_offsets(self, group_id: str) -> None:
        """Check that the offsets of topics which the group does not read may be deleted."""
        ...

    def may_read(self, group_id: str, topic: str) -> bool:
        """Return whether a member may be reading a topic, whose offsets must then not be deleted."""
        ...

    def offset_retention(self, group_id: str) -> OffsetRetention | None:
        """Return what protects the group's offsets from expiry, or None if none may expire now."""
        ...
