"""The members of a classic group. Pure. Times are monotonic milliseconds."""

from collections import Counter
from collections.abc import Iterable

import msgspec

from ottla.cluster.groups.classic.member import ClassicMember
from ottla.cluster.groups.settings import MemberClient
from ottla.wire.messages.join_group import JoinGroupResponseMember


class Roster(msgspec.Struct):
    """Holds the members of a group, their leader and their common protocol."""

    group_id: str
    protocol_type: str | None = None
    leader_id: str | None = None
    members: dict[str, ClassicMember] = msgspec.field(default_factory=dict)
    static: dict[str, str] = msgspec.field(default_factory=dict)
    """The member id of each instance id."""
    pending: dict[str, int] = msgspec.field(default_factory=dict)
    """When each member id expires that was handed out but has not joined yet (KIP-394)."""

    def __post_init__(self) -> None:
        for member_id, member in self.members.items():
            if member.instance_id is not None:
                self.static[member.instance_id] = member_id

    def expect(self, member_id: str, until_ms: int) -> None:
        """Reserve a member id until a deadline."""
        self.pending[member_id] = min(until_ms, self.pending.get(member_id, until_ms))

    def forget(self, member_id: str) -> None:
        """Drop a reserved member id."""
        del self.pending[member_id]

    def add(self, member: ClassicMember, protocol_type: str) -> None:
        """Add a member. The first one becomes the leader and determines the protocol type."""
        if self.protocol_type is None or not self.members:
            self.protocol_type = protocol_type
        self.members[member.member_id] = member
        if member.instance_id is not None:
            self.static[member.instance_id] = member.member_id
        if self.leader_id is None:
            self.leader_id = member.member_id
        self.pending.pop(member.member_id, None)

    def remove(self, member_id: str) -> ClassicMember | None:
        """Remove a member. If it was the leader, another one takes over."""
        member = self.members.pop(member_id, None)
        if member is None:
            return None
        if member.instance_id is not None and self.static.get(member.instance_id) == member_id:
            del self.static[member.instance_id]
        if self.leader_id == member_id:
            self.leader_id = next(iter(self.members), None)
        return member

    def replace_static(self, instance_id: str, new_id: str, caller: MemberClient) -> ClassicMember:
        """Give a static member a new id because its process was restarted."""
        old_id = self.static[instance_id]
        member = self.members.pop(old_id)
        member.restart(new_id, caller)
        self.members[new_id] = member
        self.static[instance_id] = new_id
        if self.leader_id == old_id:
            self.leader_id = new_id
        return member

    def elect_joined(self) -> None:
        """If the leader has not joined, elect a member that has."""
        leader = self.members.get(self.leader_id or "")
        if leader is not None and leader.joining is not None:
            return
        joined = (member.member_id for member in self.members.values() if member.joining is not None)
        self.leader_id = next(joined, self.leader_id if leader is not None else None)

    def supports(self, protocol_type: str, protocols: Iterable[str]) -> bool:
        """Return whether a member with these protocols can join."""
        names = list(protocols)
        if not self.members:
            return bool(protocol_type) and bool(names)
        if protocol_type != self.protocol_type:
            return False
        return bool(self._shared() & set(names))

    def _shared(self) -> set[str]:
        supported = [{name for name, _ in member.protocols} for member in self.members.values()]
        return set.intersection(*supported) if supported else set()

    def select_protocol(self) -> str:
        """Return the protocol with the most votes: each member votes for its first one that all members support."""
        shared = self._shared()
        assert shared, f"members of {self.group_id} share no protocol"
        votes = Counter(
            next(name for name, _ in member.protocols if name in shared) for member in self.members.values()
        )
        return votes.most_common(1)[0][0]

    @property
    def all_joined(self) -> bool:
        """Return whether all expected members have joined."""
        return not self.pending and all(member.joining is not None for member in self.members.values())

    @property
    def rebalance_timeout_ms(self) -> int:
        """Return the longest rebalance timeout of all members."""
        return max((member.rebalance_timeout_ms for member in self.members.values()), default=0)

    def described(self, protocol: str) -> tuple[JoinGroupResponseMember, ...]:
        """Return the members' metadata for the leader."""
        return tuple(
            JoinGroupResponseMember(
                member_id=member.member_id, group_instance_id=member.instance_id, metadata=member.metadata(protocol)
            )
            for member in self.members.values()
        )
