"""The request with which a node identifies any other node."""

import msgspec

from ottla.cluster.membership.join_decision import NodeIntroduction
from ottla.cluster.peers.network import INTRODUCE, Peer, PeerNetwork
from ottla.errors import OttlaError

TIMEOUT_S = 1.0

_decoder = msgspec.msgpack.Decoder(NodeIntroduction)


async def request_introduction(network: PeerNetwork, peer: Peer) -> NodeIntroduction | None:
    """Return the introduction of the node at this address, even if its id is unexpected; None if it fails."""
    try:
        return _decoder.decode(await network.call(peer, INTRODUCE, b"", TIMEOUT_S))
    except (OttlaError, msgspec.MsgspecError):
        return None
