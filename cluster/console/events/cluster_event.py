"""The events that nodes record."""

from typing import Literal

from msgspec import Struct

EventKind = Literal[
    "quorum_role",
    "connection_lost",
    "silence",
    "fencing",
    "registered",
    "unregistered",
    "fenced",
    "unfenced",
    "shutdown",
    "leader_change",
    "isr_shrink",
    "isr_expand",
    "takeover",
    "first_append",
    "first_ack",
    "produce_errors",
    "lab_fault",
]

RESUMED = "resumed"
"""It is a role and not a kind, because the previous release refuses unknown kinds."""
PARTITIONS_LISTED = 50
"""An event counts all of its partitions, but lists at most this many. An old event may have lost its list."""


class EventPartition(Struct, frozen=True):
    """A partition after an event. leader: -1 for none. last_append_ms: for `takeover`, when the previous leader last
    appended a record that the new leader has; otherwise 0.
    """

    topic: str
    partition: int
    leader: int
    leader_epoch: int
    isr: tuple[int, ...] = ()
    last_append_ms: int = 0


class ClusterEvent(Struct, frozen=True):
    """Something that `node` has seen at `time_ms`, by the cluster's corrected clock. `broker` is the node concerned.

    quorum_role: `node` has taken `role` in `term`; `broker` is the leader that it knows, or -1. Its lease was last
    renewed at `until_ms`; 0 if that is unknown. With the role RESUMED, it has stayed the leader, and has a lease again.
    connection_lost: the connection to `broker` broke, and its process was found dead.
    silence: `broker` was last heard at this time. It is recorded later, when `node` stops waiting.
    fencing: the controller has decided to fence `broker`.
    registered, unregistered, fenced, unfenced, shutdown: the metadata entry at `offset` has changed `broker`.
    leader_change: `count` partitions of `broker` have another leader; `leaderless` of them have none.
    isr_shrink, isr_expand: `broker` has left or joined the ISR of `count` partitions.
    takeover: `node` now leads partitions of `broker`, which is fenced or shuts down, and measures the listed ones.
    first_append, first_ack: the first new record of such a partition was appended, or committed.
    produce_errors: `node` has refused `count` batches within a second, with the error code in `cause`.
    lab_fault: the lab has begun the fault in `cause` on `broker`, which lasts until `until_ms`.
    """

    time_ms: int
    kind: EventKind
    node: int
    broker: int = -1
    cause: str = ""
    offset: int = -1
    term: int = 0
    role: str = ""
    count: int = 0
    leaderless: int = 0
    until_ms: int = 0
    partitions: tuple[EventPartition, ...] = ()

    @property
    def identity(self) -> object:
        """A value that is equal for two reports of the same event. Every node reports the changes of the metadata."""
        return self if self.offset < 0 else (self.term, self.offset, self.broker)
