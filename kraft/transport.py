"""The messages between the quorum's nodes: one-way, and they may be lost, repeated or late.

In production, peer streams implement `RaftTransport`; the simulator has its own network. Incoming messages go to
`RaftDriver.receive`, and `RaftDriver.peer_unreachable` is called for a peer whose process is gone.
"""

from typing import Protocol

from ottla.kraft.raft.messages import AnyMessage


class RaftTransport(Protocol):
    """Sends one node's messages to all others."""

    def send(self, message: AnyMessage) -> None:
        """Send to `message.target`. Never waits; drops messages when its bounded queue is full."""
        ...
