"""What the node that has a call to control a group sends to the group's coordinator."""

import msgspec

from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod
from ottla.cluster.security.caller import THIS_BROKER, Caller
from ottla.kraft.metadata.records import GroupPause, PartitionEnd

Offsets = tuple[tuple[str, int, int], ...]
"""A group's committed offsets: topic, partition and offset."""


class _Query(msgspec.Struct, frozen=True, tag=True):
    group: str

    @property
    def caller(self) -> Caller:
        """Finding the coordinator needs no right of the client, which the listener has authorized."""
        return THIS_BROKER


class Pause(_Query, frozen=True):
    """Pauses the group. 0: until it is resumed."""

    client: Caller
    duration_ms: int


class Resume(_Query, frozen=True):
    """Ends the group's pause."""

    client: Caller


class CheckLimits(_Query, frozen=True):
    """Checks that all members would follow limits."""


class CheckPurge(_Query, frozen=True):
    """Checks that all members would follow a purge, and asks for the topics that it may have."""


class Purge(_Query, frozen=True):
    """Stores the ends of these topics and of their retry logs, unless the group has gone back before `starts`."""

    client: Caller
    topics: tuple[str, ...]
    ends: tuple[PartitionEnd, ...]
    starts: Offsets


ControlQuery = Pause | Resume | CheckLimits | CheckPurge | Purge


class ControlReply(msgspec.Struct, frozen=True):
    """The coordinator's reply."""

    pause: GroupPause | None = None
    """The pause that has begun or ended."""
    topics: tuple[str, ...] = ()
    """For `CheckPurge`, like `offsets`."""
    offsets: Offsets = ()


CONTROL: RpcMethod[ControlQuery, ControlReply] = RpcMethod(
    "GroupControl", ControlQuery, ControlReply, TrafficClass.CLIENTS
)
"""Sent to the coordinator of a group, from metadata level 9 on."""
ATTEMPT_S = 5.0
