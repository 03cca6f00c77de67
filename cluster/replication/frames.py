"""Messages of the replication stream between a follower broker and a leader broker.

The follower subscribes to partitions with the (offset, epoch) pair at which its log ends (KIP-320). The leader
answers with data, or with the point where the logs diverge (KIP-279). It then sends records as they arrive, within a
window of bytes, which reopens when the follower has appended them. The follower's acknowledgements (durable ends)
advance the high watermark. One message carries many partitions. `subscription` numbers a subscription within its
stream, so that frames of an older one can be dropped.
"""

from uuid import UUID

import msgspec

from ottla.storage.append_times import AppendTimes

WINDOW_BYTES = 4 << 20
"""Unacknowledged bytes over a whole stream: enough for two full frames in flight."""
FRAME_BYTES = 2 << 20
"""Bytes of records in one frame. Each frame costs the follower a sync and an acknowledgement."""
BATCH_BYTES_MIN = 1 << 10
"""A batch counts as at least this many bytes of a frame, because the follower's event loop needs time for each."""
PARTITION_BYTES = 1 << 20
"""Bytes of one partition in one frame, so that many partitions share a frame."""
GRANT_BYTES = 256 << 10
"""Bytes of one turn of a throttled replica, so that many replicas share a low rate."""
PARTITIONS_MAX = 500
"""Partitions in one frame. Each takes its reader tens of microseconds, and thousands start when a broker returns."""


class Subscribe(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Start following a partition at `offset`; `last_epoch` is the last epoch in the follower's log."""

    subscription: int
    topic_id: UUID
    partition: int
    leader_epoch: int
    offset: int
    last_epoch: int
    flushed_offset: int
    granted: int = -1
    """Bytes below the high watermark that the leader may send before the next grant; -1: no limit."""
    waits_for_room: bool = False
    """The follower's disk is full. It gets no records, only the log start offset, so that it deletes old ones, too."""
    local_start_offset: int = 0
    purge_number: int = -1
    """`Purge.number` of this leader epoch if the whole log was copied since then, otherwise -1."""
    last_crc: int | None = None
    """The CRC of the last batch, unless the follower knows that it is committed (`last_batch`)."""
    superseding_offset: int = 0
    """The last `PartitionData.superseding_offset` of this leader epoch that the follower has stored."""


class Purge(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The leader's log lacks tombstones or transaction markers before `offset`. `number` grows with each removal."""

    offset: int
    number: int


class ReplicaAck(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The follower has appended up to `end_offset` and flushed up to `flushed_offset`."""

    subscription: int
    end_offset: int
    flushed_offset: int
    has_readers: bool = False
    """Consumers on the follower wait for the high watermark."""
    durable_start_offset: int = 0
    """The follower has stored that its log starts here."""


class ReplicationGrant(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Allow `count` more bytes on a subscription that has a limit."""

    subscription: int
    count: int


class FollowerFrame(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A message from the follower: new and ended subscriptions, acknowledgements, and the number of bytes appended."""

    subscribe: list[Subscribe] = []
    unsubscribe: list[int] = []
    acks: list[ReplicaAck] = []
    appended_bytes: int = 0
    broker_epoch: int = -1
    """The follower's broker epoch, in the first frame."""
    no_room: list[int] = []
    """Subscriptions that end here because the follower's disk is full. It resubscribes with `waits_for_room`."""
    grants: list[ReplicationGrant] = []
    version: int = 1
    """In the first frame, whose layout never changes: the version of all later frames in both directions."""


class PartitionData(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An update for one subscription."""

    subscription: int
    high_watermark: int
    local_start_offset: int = msgspec.field(name="log_start_offset")
    batches: bytes | memoryview = b""
    """Whole record batches that follow the ones sent before."""
    error: int = 0
    """An ErrorCode. The subscription is over, and the follower resubscribes after a pause."""
    diverged_at: tuple[int, int] | None = None
    """The largest common epoch and its end offset. The follower truncates and resubscribes."""
    times: AppendTimes | None = None
    """When the leader appended the batches; None if there are none."""
    producers: bytes = b""
    """The producer state before `local_start_offset`, for a follower that starts there. It may be empty."""
    purge: Purge | None = None
    """The follower cannot continue its log. It begins again with an empty one, and resubscribes."""
    superseding_offset: int = 0
    """The next batches may lack records because of later ones before it. The follower stores it and resubscribes."""


class LeaderFrame(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A message from the leader: updates for some subscriptions."""

    partitions: list[PartitionData]


class _LeaderFrameIn(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Decodes a `LeaderFrame` with batches as views into the frame, not copies."""

    partitions: list[PartitionDataIn]


class PartitionDataIn(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """`PartitionData` as the follower decodes it."""

    subscription: int
    high_watermark: int
    local_start_offset: int = msgspec.field(name="log_start_offset")
    batches: memoryview = memoryview(b"")
    error: int = 0
    diverged_at: tuple[int, int] | None = None
    times: AppendTimes | None = None
    producers: bytes = b""
    purge: Purge | None = None
    superseding_offset: int = 0


encode = msgspec.msgpack.Encoder().encode
_leader_decoder = msgspec.msgpack.Decoder(_LeaderFrameIn)
_follower_decoder = msgspec.msgpack.Decoder(FollowerFrame)


def decode_leader_frame(frame: bytes) -> list[PartitionDataIn]:
    """Return the updates in a leader's frame. Raises msgspec.ValidationError on malformed data."""
    return _leader_decoder.decode(frame).partitions


def decode_follower_frame(frame: bytes) -> FollowerFrame:
    """Decode a follower's frame. Raises msgspec.ValidationError on malformed data."""
    return _follower_decoder.decode(frame)
