"""The leader's knowledge of a follower, which determines what may be sent to it."""

from collections import deque
from enum import Enum

import msgspec

from ottla.kraft.raft.messages import SnapshotMeta


class ReplicationState(Enum):
    """How entries are sent to a follower."""

    # The point where the logs agree is unknown: send one message, then wait for the response.
    PROBE = "probe"
    # The point is known: many messages may be in flight.
    REPLICATE = "replicate"
    # The next entries for it are compacted: a snapshot is sent in chunks.
    SNAPSHOT = "snapshot"


class Progress(msgspec.Struct):
    """The leader's state for one follower. Invariant: 0 <= match_index < next_index."""

    node_id: int
    next_index: int  # The first entry to send. In REPLICATE it moves when entries are sent, not answered.
    last_contact_ms: int
    match_index: int = 0  # The follower has this entry durably. It falls only if the follower has lost data.
    state: ReplicationState = ReplicationState.PROBE
    probe_sent: bool = False  # In PROBE: entries were sent, so only heartbeats follow until a response.
    heartbeat_due: bool = False
    # As reported by the follower; 0 if it has not reported it.
    min_election_timeout_ms: int = 0
    sent_commit_index: int = 0  # The commit index in the last AppendEntries outside of SNAPSHOT.
    acked_round: int = 0  # The highest round of heartbeats that it has answered.
    # The last index of each unanswered AppendEntries with entries, ascending. Empty except in REPLICATE.
    inflight: deque[int] = msgspec.field(default_factory=deque)
    snapshot: SnapshotMeta | None = None  # The one being sent. It is set exactly in SNAPSHOT.
    snapshot_offset: int = 0  # Where the chunk begins that the follower needs next.
    chunk_sent_ms: int | None = None  # When that chunk was last sent; None if it was not.

    @property
    def needs_snapshot(self) -> bool:
        """Whether a snapshot is being sent to the follower."""
        return self.state is ReplicationState.SNAPSHOT

    def can_send_entries(self, max_inflight: int) -> bool:
        """Whether entries may be sent now."""
        if self.state is ReplicationState.REPLICATE:
            return len(self.inflight) < max_inflight
        return self.state is ReplicationState.PROBE and not self.probe_sent

    def sent_entries(self, last_index: int) -> None:
        """Record that entries up to `last_index` were sent."""
        if self.state is ReplicationState.REPLICATE:
            self.inflight.append(last_index)
            self.next_index = last_index + 1
        else:
            self.probe_sent = True

    def matched(self, index: int) -> bool:
        """Record that the follower has everything up to `index`. Returns whether this is progress."""
        while self.inflight and self.inflight[0] <= index:
            self.inflight.popleft()
        advanced = index > self.match_index
        self.match_index = max(self.match_index, index)
        self.next_index = max(self.next_index, self.match_index + 1)
        return advanced

    def probe(self, next_index: int) -> None:
        """Begin to search for the point where the logs agree, starting at `next_index`."""
        self.state = ReplicationState.PROBE
        self.next_index = max(next_index, self.match_index + 1)
        self.probe_sent = False
        self.inflight.clear()
        self._forget_snapshot()

    def lost_connection(self) -> None:
        """Probe again after a lost connection, since messages in flight may never arrive."""
        if self.state is ReplicationState.REPLICATE:
            self.probe(self.match_index + 1)

    def replicate(self) -> None:
        """Send entries after `match_index` without waiting for responses: the logs agree up to there."""
        self.state = ReplicationState.REPLICATE
        self.next_index = self.match_index + 1
        self.inflight.clear()
        self._forget_snapshot()

    def send_snapshot(self, snapshot: SnapshotMeta) -> None:
        """Begin to send a snapshot, from the first chunk."""
        self.state = ReplicationState.SNAPSHOT
        self.inflight.clear()
        self.snapshot = snapshot
        self.snapshot_offset = 0
        self.chunk_sent_ms = None

    def _forget_snapshot(self) -> None:
        self.snapshot = None
        self.snapshot_offset = 0
        self.chunk_sent_ms = None
