"""The request with which a node identifies any other node."""

import asyncio
from collections.abc import Iterable

import msgspec

from ottla.cluster.membership.join_decision import NodeIntroduction
from ottla.cluster.peers.network import INTRODUCE, Peer, PeerNetwork
from ottla.errors import OttlaError
from ottla.migrations.lowest_level import with_directory_id

TIMEOUT_S = 1.0

_decoder = msgspec.msgpack.Decoder(NodeIntroduction)


async def request_introduction(network: PeerNetwork, peer: Peer) -> NodeIntroduction | None:
    """Return the introduction of the node at this address, even if its id is unexpected; None if it fails."""
    try:
        return _decoder.decode(with_directory_id(await network.call(peer, INTRODUCE, b"", TIMEOUT_S)))
    except OttlaError, msgspec.MsgspecError:
        return None


async def request_introductions(network: PeerNetwork, peers: Iterable[Peer]) -> dict[Peer, NodeIntroduction]:
    """Ask all at once, and return the introductions of those that answer with the expected id."""
    introductions = {}

    async def ask(peer: Peer) -> None:
        answer = await request_introduction(network, peer)
        if answer is not None and answer.node_id == peer.node_id:
            introductions[peer] = answer

    async with asyncio.TaskGroup() as tasks:
        for peer in sorted(peers, key=lambda candidate: (candidate.node_id, candidate.address)):
            tasks.create_task(ask(peer))
    return introductions
