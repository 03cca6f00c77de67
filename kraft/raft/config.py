"""The settings of a Raft node."""

import msgspec

from ottla.errors import ErrorCode, OttlaError


class RaftConfigError(OttlaError):
    """A setting of the consensus core is invalid."""

    code = ErrorCode.INVALID_CONFIG


class RaftConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of one node; all times are in milliseconds. Invalid values raise RaftConfigError on creation."""

    node_id: int
    """The id of this node, zero or above."""
    directory_id: bytes = b""
    """The id of this node's data directory; empty if unknown."""
    election_timeout_ms: int = 1000
    """A voter starts an election when it has not heard from a leader for this long plus a random time of at most the
    same length. This is also the duration of the leader's lease: after hearing from the leader, a voter denies its vote
    to others for this long, and a leader that no majority has answered for this long steps down.
    """
    delayed_election_timeout_ms: int = 0
    """When the leader's heartbeats arrive late, the election timeout grows by their delay, up to this value. Values up
    to `election_timeout_ms` have no effect.
    """
    heartbeat_interval_ms: int = 150
    """How often the leader sends heartbeats when there are no entries to send."""
    death_hint_jitter_min_ms: int = 1
    """When the leader's process is reported gone, a voter waits a random time before it starts an election. This is the
    minimum.
    """
    death_hint_jitter_max_ms: int = 10
    """The maximum of that random time. It can be short, because only one of two pre-candidates continues."""
    death_hint_vote_timeout_ms: int = 50
    """After that report, a candidate waits one to three times this long for votes, which the voters must sync first."""
    max_append_bytes: int = 512 * 1024
    """The maximum size of the entries in one AppendEntries; a single larger entry is sent alone."""
    max_inflight_appends: int = 32
    """The maximum number of unanswered AppendEntries to one follower."""
    max_entry_bytes: int = 8 * 1024 * 1024
    """The maximum size of a command."""
    max_uncommitted_bytes: int = 64 * 1024 * 1024
    """The leader refuses commands while the uncommitted entries exceed this size."""
    max_apply_bytes: int = 128 * 1024
    """The maximum size of the committed entries in one Ready: while they are applied, the node answers no requests."""
    max_pending_reads: int = 10_000
    """The maximum number of reads that wait for a round of heartbeats."""
    snapshot_chunk_bytes: int = 512 * 1024
    """The maximum size of the data in one InstallSnapshot."""
    trailing_entries: int = 1000
    """The number of entries before a snapshot that the log keeps, so that a follower that lags a little needs no
    snapshot.
    """
    promotion_max_lag_entries: int = 100
    """A learner is caught up when it lags at most this many entries behind the leader's commit index."""

    def __post_init__(self) -> None:
        """Validate the settings."""
        if self.node_id < 0:
            raise RaftConfigError(f"node_id = {self.node_id}: it must be zero or above")
        if not 0 < self.heartbeat_interval_ms * 2 <= self.election_timeout_ms:
            raise RaftConfigError(
                f"heartbeat_interval_ms = {self.heartbeat_interval_ms} must be above zero and at most half of "
                f"election_timeout_ms = {self.election_timeout_ms}, or followers would replace a healthy leader"
            )
        if not 0 <= self.death_hint_jitter_min_ms <= self.death_hint_jitter_max_ms:
            raise RaftConfigError(
                f"death_hint_jitter_min_ms = {self.death_hint_jitter_min_ms} must be between 0 and "
                f"death_hint_jitter_max_ms = {self.death_hint_jitter_max_ms}"
            )
        if self.trailing_entries < 0 or self.promotion_max_lag_entries < 0:
            raise RaftConfigError("trailing_entries and promotion_max_lag_entries must not be negative")
        for name in (
            "max_append_bytes",
            "max_inflight_appends",
            "max_entry_bytes",
            "max_uncommitted_bytes",
            "max_apply_bytes",
            "max_pending_reads",
            "snapshot_chunk_bytes",
        ):
            if getattr(self, name) < 1:
                raise RaftConfigError(f"{name} = {getattr(self, name)}: it must be at least 1")
