"""The requests between the nodes that serve a share-partition."""

from enum import IntEnum

from msgspec import Struct

from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod
from ottla.cluster.security.caller import ANONYMOUS, THIS_BROKER, Caller
from ottla.cluster.shares.core.coordinator import ReadState, StoredState, WriteState
from ottla.cluster.shares.core.records import SharePartitionKey


class LoadSharePartition(Struct, frozen=True, array_like=True):
    """From the group's coordinator to the partition's leader: load the state, or create it, and describe it."""

    key: SharePartitionKey
    topic: str
    has_change: bool = False
    """The coordinator has a reset or a deletion. The leader asks for it, so a late request repeats nothing."""

    @property
    def partition(self) -> int:
        """The partition's index."""
        return self.key.partition


class SharePartitionOffsets(Struct, frozen=True, array_like=True):
    """The progress of a group in a partition. It has the defaults if there is no state."""

    start_offset: int = -1
    leader_epoch: int = -1
    lag: int = -1
    complete_count: int = 0


class AskIntent(Struct, frozen=True, array_like=True):
    """From the partition's leader to the group's coordinator, after it has read the state: what should it be?"""

    key: SharePartitionKey

    @property
    def caller(self) -> Caller:
        """The node itself."""
        return THIS_BROKER

    @property
    def group(self) -> str:
        """The id of the group."""
        return self.key.group_id


class Action(IntEnum):
    """What the leader does with the state of a share-partition."""

    REFUSE = 0
    """The group does not have the partition, so no state is created."""
    INITIALIZE = 1
    """If there is no state, start where `share.auto.offset.reset` says."""
    RESUME = 2
    """If there is no state, start at the first record: the partition is new in its topic, or the state was lost."""
    RESET = 3
    DELETE = 4


class Intent(Struct, frozen=True, array_like=True):
    """The answer to `AskIntent`."""

    action: Action
    start_offset: int = -1
    """The offset of a reset; -1 applies `share.auto.offset.reset`."""
    owner: str = ANONYMOUS
    """The principal that has created the group."""


SHARE_STATE: RpcMethod[ReadState | WriteState, StoredState] = RpcMethod(
    "ShareState", ReadState | WriteState, StoredState, TrafficClass.CLIENTS
)
LOAD_SHARE_PARTITION: RpcMethod[LoadSharePartition, SharePartitionOffsets] = RpcMethod(
    "LoadSharePartition", LoadSharePartition, SharePartitionOffsets, TrafficClass.CLIENTS
)
ASK_SHARE_INTENT: RpcMethod[AskIntent, Intent] = RpcMethod("AskShareIntent", AskIntent, Intent, TrafficClass.CLIENTS)
