"""Connects to all other brokers before this node follows them, so that a failover needs no TLS handshake."""

import asyncio
from contextlib import suppress

from ottla.cluster.peers.address_book import AddressBook
from ottla.cluster.peers.network import PeerGoneError
from ottla.cluster.peers.node_network import NodeNetwork
from ottla.cluster.peers.raft_links import RaftLinks
from ottla.kraft.metadata_cache import Metadata

CHECK_INTERVAL_S = 0.5


async def keep_standby_channels(
    network: NodeNetwork, metadata: Metadata, addresses: AddressBook, links: RaftLinks, node_id: int
) -> None:
    """Keep connections for replication and requests to all unfenced brokers that may be alive, until cancelled."""
    while True:
        await asyncio.sleep(CHECK_INTERVAL_S)
        for broker_id, broker in metadata.image.brokers.items():
            if (
                broker_id not in (node_id, *links.dead)
                and not broker.fenced
                and (peer := addresses.find(broker_id)) is not None
            ):
                # The replica fetcher reports a broker that it needs and cannot reach.
                with suppress(PeerGoneError):
                    await network.connect_standby(peer)
