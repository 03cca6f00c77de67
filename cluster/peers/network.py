"""The interface between nodes: calls, streams and probes. Requests, replies and frames are bytes.

In production it is implemented over gRPC (`node_network`), in tests by the simulator. It guarantees only that
the frames of a stream arrive in order and without gaps. A call that fails may have been carried out.
"""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from enum import Enum
from typing import Protocol

import msgspec

from ottla.errors import ErrorCode, OttlaError
from ottla.storage.log_config import MAX_BATCH_BYTES

FRAME_BYTES_MAX = MAX_BATCH_BYTES + (8 << 20)
"""The longest frame between nodes: the largest record batch and its envelope."""
PROTOCOLS = (1, 1)
"""The oldest and the newest version of greetings and Raft messages that this release speaks. The metadata level cannot
choose these, because they carry the metadata.
"""


class PeerGoneError(OttlaError):
    """The peer did not answer, or the stream to it broke. The peer may or may not have processed the request."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True


class PeerRefusedError(OttlaError):
    """The address belongs to a node with another id or of another cluster."""

    code = ErrorCode.INCONSISTENT_CLUSTER_ID


class PeerRequestTooLargeError(OttlaError):
    """The request is larger than any peer accepts. Retrying does not help."""

    code = ErrorCode.MESSAGE_TOO_LARGE


class Probe(Enum):
    """The result of a connection attempt to a peer's listener."""

    ALIVE = "alive"
    # Nothing listens there: the process or its host is down.
    DEAD = "dead"
    # There was no answer in time: the peer is slow, paused or unreachable.
    SILENT = "silent"


class TrafficClass(Enum):
    """The class of a request. Requests of different classes never share a connection or wait for each other."""

    CONTROL = "Control"
    """Requests that the cluster needs to work, such as heartbeats. They never wait behind client requests."""
    CLIENTS = "Clients"
    """Requests that clients have caused. There may be thousands at a time."""
    RECORDS = "Records"
    """Clients' requests that carry records. A peer stops reading these when they fill their share of its memory, but
    may need other requests to answer them, such as VerifyTransaction. On one connection, two nodes could deadlock.
    """


class Peer(msgspec.Struct, frozen=True):
    """Another node. The id protects against an address that now belongs to a different node."""

    node_id: int
    address: str

    def __str__(self) -> str:
        """Name the node in error messages."""
        return f"node {self.node_id} at {self.address}"


class PeerStream(Protocol):
    """One side of a bidirectional stream of frames."""

    @property
    def peer_id(self) -> int:
        """The id of the node at the other end."""
        ...

    async def send(self, frame: bytes) -> None:
        """Send one frame. This waits while the peer cannot accept more. Raises PeerGoneError."""
        ...

    async def receive(self) -> bytes:
        """Return the next frame. Raises PeerGoneError at the end of the stream."""
        ...


class AcceptedStream(PeerStream, Protocol):
    """A stream that the other node has opened."""

    @property
    def peer_address(self) -> str:
        """The address that the other node advertises to its peers; empty if it did not send one."""
        ...


class PeerService(Protocol):
    """The calls and streams that a node serves to its peers."""

    async def call(self, source: int, method: str, request: bytes) -> bytes:
        """Answer one call."""
        ...

    async def stream(self, method: str, stream: AcceptedStream) -> None:
        """Serve one stream until it ends."""
        ...


class PeerNetwork(Protocol):
    """Connects one node to all others."""

    async def serve(self, service: PeerService) -> None:
        """Listen and pass calls and streams to `service`. Raises OttlaError with the address if it cannot be bound."""
        ...

    async def call(
        self, peer: Peer, method: str, request: bytes, timeout_s: float, traffic: TrafficClass = TrafficClass.CONTROL, /
    ) -> bytes:
        """Send one request and return the reply. Raises PeerGoneError, PeerRefusedError."""
        ...

    def open_stream(self, peer: Peer, method: str) -> AbstractAsyncContextManager[PeerStream]:
        """Open a stream that the peer has accepted. Raises PeerGoneError, PeerRefusedError."""
        ...

    async def probe(self, peer: Peer, timeout_s: float) -> Probe:
        """Check whether the peer's process is alive. Never raises."""
        ...

    async def close(self) -> None:
        """Stop listening and break all streams."""
        ...


class Greeting(msgspec.Struct, frozen=True):
    """Identifies the caller and the intended peer. It is sent with every call and stream."""

    source: int
    target: int
    cluster_id: str
    """Empty while it is unknown, before the first election."""
    address: str = ""
    """Where other nodes reach the caller, as far as it knows."""
    protocols: tuple[int, int] = (1, 1)
    """The caller's `PROTOCOLS`."""

    @classmethod
    def of(cls, source: int, target: int, cluster_id: str, address: str = "") -> Greeting:
        """Return the greeting that this release sends."""
        return cls(source, target, cluster_id, address, PROTOCOLS)


INTRODUCE = "Introduce"
"""The call that returns the node's identity. Every node may make it, even one of another cluster or with a wrong target
id.
"""


def check_greeting(greeting: Greeting, node_id: int, cluster_id: str, method: str = "") -> str | None:
    """Return the reason to refuse a caller, or None. An empty cluster id matches every cluster."""
    if method == INTRODUCE:
        return None
    if greeting.protocols[0] > PROTOCOLS[1] or greeting.protocols[1] < PROTOCOLS[0]:
        return (
            f"node {greeting.source} speaks the peer protocol versions {greeting.protocols[0]} to "
            f"{greeting.protocols[1]}, node {node_id} {PROTOCOLS[0]} to {PROTOCOLS[1]}: upgrade through a release in "
            f"between"
        )
    if greeting.target != node_id:
        return (
            f"this is node {node_id}, but node {greeting.source} expected node {greeting.target}: "
            f"compare controller.quorum.voters on both nodes"
        )
    if greeting.cluster_id and cluster_id and greeting.cluster_id != cluster_id:
        return (
            f"node {greeting.source} belongs to cluster {greeting.cluster_id}, node {node_id} to {cluster_id}: "
            f"one of them has the wrong address or another cluster's data directory"
        )
    return None


ClusterIdSource = Callable[[], str]
