"""The requests about object storage that nodes send to each other."""

from collections.abc import Sequence
from uuid import UUID

from msgspec import Struct

from ottla.cluster.object_storage.keys import RestorePoint
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcEndpoint, RpcMethod
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.remote_log import RemoteLog

CHECK_S = 6.0
LISTING_AGE_MAX_MS = 3_600_000
"""An older listing does not show that the newest restore point is intact."""
NAMED_MAX = 5
"""How many partitions, nodes or losses a text names."""
LeaderEpochs = list[tuple[TopicIdPartition, int]]


class BackupError(OttlaError):
    """An upload or a restore point is not possible at the moment."""

    code = ErrorCode.REQUEST_TIMED_OUT
    retriable = True


class CheckStore(Struct, frozen=True, tag=True):
    """Asks a node to read an object that another one has written, and to try its own rights."""

    url: str
    key: str
    """Empty for the object that marks the cluster's backup, if there is one."""
    writes: bool
    """Nothing is written to the source of a restore."""
    timeout_s: float = CHECK_S
    """After this time, the node answers `is_unfinished`."""


class CutStep(Struct, frozen=True, tag=True):
    """Asks a leader to hold some high watermarks and to note others."""

    cut_id: str
    hold: LeaderEpochs
    note: LeaderEpochs
    is_first: bool
    """Whether it also notes all start offsets."""
    awaits_markers: bool
    may_be_partial: bool
    """A partition that cannot be uploaded, or that lacks a marker, is listed instead of failing the cut."""
    has_store: bool
    """False if the node cannot use the store. The cut then does not wait for its uploads to fail."""


class CollectCut(Struct, frozen=True, tag=True):
    """Releases the high watermarks, and returns the `logs` of some more partitions that are uploaded."""

    cut_id: str


class EndCut(Struct, frozen=True, tag=True):
    """Ends a cut, complete or not."""

    cut_id: str


class CreateRestorePoint(Struct, frozen=True, tag=True):
    """Asks the active controller for a `restore_point`."""


class Restore(Struct, frozen=True, tag=True):
    """Asks the active controller to restore the newest restore point that is not after `at_ms`."""

    url: str = ""
    """Empty for the cluster's store."""
    cluster_id: str = ""
    """The source cluster. It is needed if several use the URL."""
    at_ms: int | None = None
    topic: str = ""
    """Empty for all topics."""
    new_name: str = ""
    validate_only: bool = False
    topic_id: UUID | None = None
    """Needed if several topics had that name."""
    partial: bool | None = None
    """Needed if the newest restore point is partial. False selects the newest complete one."""
    keep_in_store: bool = False
    """Whether topics that need not be local serve without a download."""
    allow_insecure: bool = False
    """Needed if the source checked ACLs and this cluster does not."""


class DescribeDownloads(Struct, frozen=True, tag=True):
    """Returns the `free_bytes` and the `downloaded_bytes` of a node."""


class DescribeProblems(Struct, frozen=True, tag=True):
    """Returns the `notes` of a node on what fails."""


class StorageReply(Struct, frozen=True, omit_defaults=True):
    """The reply to any of these requests."""

    logs: Sequence[tuple[TopicIdPartition, RemoteLog | None]] = ()
    restore_point: RestorePoint | None = None
    notes: Sequence[str] = ()
    incomplete: Sequence[tuple[str, int]] = ()
    """The topic and number of the partitions that make a cut partial."""
    is_damaged: bool = False
    """Whether the restore point, or its restored topic, needs records that were found lost."""
    free_bytes: int = 0
    """The disk space that is left when the running downloads have ended."""
    downloaded_bytes: int = 0
    """The size of the logs that the node leads and still downloads."""
    is_unfinished: bool = False
    """Whether a check of the store needs more time."""
    about_others: Sequence[str] = ()
    """The problems of other nodes. Each names its node."""


StorageRequest = (
    CheckStore | CutStep | CollectCut | EndCut | CreateRestorePoint | Restore | DescribeDownloads | DescribeProblems
)
StoragePeers = RpcEndpoint[StorageRequest, StorageReply]
OBJECT_STORAGE: RpcMethod[StorageRequest, StorageReply] = RpcMethod(
    "ObjectStorage", StorageRequest, StorageReply, TrafficClass.CLIENTS
)
