"""Finds the addresses of other nodes."""

from ottla.cluster.peers.network import Peer
from ottla.cluster.settings.endpoints import PEER
from ottla.kraft.driver import RaftDriver
from ottla.kraft.metadata_cache import Metadata


class AddressBook:
    """Finds a node's peer address, in its registration or among the quorum's members."""

    def __init__(self, metadata: Metadata, driver: RaftDriver) -> None:
        self._metadata = metadata
        self._driver = driver

    def find(self, node_id: int) -> Peer | None:
        """Return the node's address; None if the node is unknown."""
        broker = self._metadata.image.brokers.get(node_id)
        if broker is not None and PEER in broker.listeners:
            host, port = broker.listeners[PEER]
            return Peer(node_id, f"{host}:{port}")
        member = self._driver.node.membership.find(node_id)
        return Peer(node_id, member.address) if member is not None else None
