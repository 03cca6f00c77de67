"""The messages between nodes, and the entries of the log.

Every message has its sender, its target and a term (in a PreVote: the term of the proposed election). Messages are
msgspec Structs, so that `encode` and `decode` are one call each and the simulator and the network use the same bytes.
"""

from enum import IntEnum

import msgspec
from msgspec import Struct

from ottla.kraft.raft.membership import Membership

# The size of an entry in addition to its data, for limits in bytes.
ENTRY_OVERHEAD_BYTES = 24

TERM_ID_BYTES = 8


class EntryKind(IntEnum):
    """The purpose of an entry. The numbers are stored in logs on disk: never change them."""

    COMMAND = 0
    # Appended by every new leader, so that it can commit the entries of earlier terms (Raft paper, 8). Its data is a
    # random id of the term: after a loss of entries a term number may be used again, but not the id.
    NOOP = 1
    MEMBERSHIP = 2


class Entry(Struct, frozen=True, array_like=True):
    """One entry of the replicated log; indexes begin at 1."""

    index: int
    term: int
    kind: EntryKind = EntryKind.COMMAND
    data: bytes = b""

    @property
    def size_bytes(self) -> int:
        """The size that counts towards limits."""
        return len(self.data) + ENTRY_OVERHEAD_BYTES


class HardState(Struct, frozen=True, array_like=True):
    """The state that must be durable before any response: one atomic record (bugs R1, R2)."""

    term: int = 0
    vote: int | None = None


class SnapshotMeta(Struct, frozen=True, array_like=True):
    """The identity of a snapshot: the last entry it covers, the membership at that entry, its size and its
    zlib.crc32.
    """

    index: int
    term: int
    membership: Membership
    size_bytes: int
    checksum: int


class DirectoryIds(Struct, frozen=True, array_like=True):
    """The data directories of sender and target (KIP-853). An empty id is unknown and matches any directory."""

    source: bytes = b""
    target: bytes = b""


class _Addressed(Struct, frozen=True, array_like=True, kw_only=True):
    """Fields that every message has. Keyword-only fields come last in the encoding, where older releases
    ignore them.
    """

    directory_ids: DirectoryIds = DirectoryIds()


class RaftMessage(_Addressed, frozen=True, array_like=True):
    """The common fields of all messages."""

    source: int
    target: int
    term: int


class PreVote(RaftMessage, frozen=True, array_like=True, tag=1):
    """Asks whether the target would vote for the sender in `term`. This changes no state (Raft thesis, 9.6)."""

    last_index: int
    last_term: int


class PreVoteResponse(RaftMessage, frozen=True, array_like=True, tag=2):
    """The response to a PreVote. `term` is the requested one if granted, else the responder's own."""

    granted: bool


class RequestVote(RaftMessage, frozen=True, array_like=True, tag=3):
    """Requests a vote (Raft paper, 5.2)."""

    last_index: int
    last_term: int
    transfer: bool = False
    """Whether the leader itself has initiated the election, so that its lease does not prevent the vote."""


class RequestVoteResponse(RaftMessage, frozen=True, array_like=True, tag=4):
    """The response to a RequestVote, granted or not."""

    granted: bool


class AppendEntries(RaftMessage, frozen=True, array_like=True, tag=5):
    """Entries that follow (previous_index, previous_term); without entries, a heartbeat.

    `round` grows with every heartbeat that reads wait for. Responses of a majority with the same round prove that the
    sender was still the leader when it sent the heartbeat.
    """

    previous_index: int
    previous_term: int
    commit_index: int
    round: int
    entries: tuple[Entry, ...] = ()


class AppendEntriesResponse(RaftMessage, frozen=True, array_like=True, tag=6):
    """A follower's response to entries or a heartbeat."""

    success: bool
    index: int
    """With `success`, the last durable entry known to match; else the `previous_index` that did not match."""
    round: int
    hint_index: int = 0
    """In a refusal, the follower's last entry that may match. With `hint_term`, it lets the leader skip whole terms
    (Raft paper, 5.3).
    """
    hint_term: int = 0
    last_index: int = 0
    """The end of the follower's log."""
    min_election_timeout_ms: int = 0
    """The follower starts no election for this long."""


class InstallSnapshot(RaftMessage, frozen=True, array_like=True, tag=7):
    """Data of a snapshot from `offset`; the last chunk ends at `snapshot.size_bytes`."""

    snapshot: SnapshotMeta
    offset: int
    data: bytes


class InstallSnapshotResponse(RaftMessage, frozen=True, array_like=True, tag=8):
    """The offset to send next; `installed` if the follower's log covers the snapshot durably."""

    snapshot_index: int
    next_offset: int
    installed: bool


class TimeoutNow(RaftMessage, frozen=True, array_like=True, tag=9):
    """Tells the target to start an election at once: leadership is transferred to it (Raft thesis, 3.10)."""


Response = PreVoteResponse | RequestVoteResponse | AppendEntriesResponse | InstallSnapshotResponse
"""Messages that count towards a majority or a follower's progress."""

AnyMessage = (
    PreVote
    | PreVoteResponse
    | RequestVote
    | RequestVoteResponse
    | AppendEntries
    | AppendEntriesResponse
    | InstallSnapshot
    | InstallSnapshotResponse
    | TimeoutNow
)

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[AnyMessage] = msgspec.msgpack.Decoder(AnyMessage)


def encode(message: AnyMessage, protocol: int = 1) -> bytes:
    """Encode a message in a version of the peer protocol. A later version uses new tags, so `decode` needs none."""
    assert protocol == 1, protocol
    return _encoder.encode(message)


def decode(data: bytes) -> AnyMessage:
    """Decode a message. Raises msgspec.DecodeError."""
    return _decoder.decode(data)
