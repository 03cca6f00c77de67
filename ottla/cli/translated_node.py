"""Lets commands in the container of a node with Kafka's variables reach the other nodes.

Each node's gRPC listener may be on the loopback interface of its own container. Like the node's console, the
commands then call the peer listeners. Translated nodes have neither TLS nor logins.
"""

import os

import grpc.aio

from ottla.client.channels import CHANNELS
from ottla.cluster.console.worker_protocol import PeerAccess, PeerListener
from ottla.cluster.errors import ConfigurationError
from ottla.cluster.security.caller import ANONYMOUS, Caller
from ottla.cluster.settings.data_directory import NodeFiles
from ottla.cluster.settings.endpoints import listeners, parse_voters
from ottla.cluster.settings.loopback import is_loopback
from ottla.cluster.settings.node_config import load
from ottla.console_worker.forwarding import ForwardingChannels, PeerConnections


class _PeerChannels:
    """Implements BrokerChannels. Clients share no connections, because a command may run several event loops."""

    def __init__(self, access: PeerAccess) -> None:
        self._access = access

    def open(self, address: str) -> grpc.aio.Channel:
        caller = Caller(ANONYMOUS, "127.0.0.1", "", "GRPC")
        return ForwardingChannels(PeerConnections(self._access), caller).open(address)


def use_peer_listeners() -> str | None:
    """Connect this command's clients to the voters' peer listeners if they need that, and return those addresses."""
    try:
        config = load(None, os.environ, [])
    except ConfigurationError:
        # No node runs with this environment, and a client does not depend on it.
        return None
    if not (config.translation and NodeFiles().is_translated(config.log_dir)):
        return None
    voters = parse_voters(config.controller_quorum_voters)
    grpc_hosts = [listener.host for listener in listeners(config).values() if listener.is_grpc]
    if len(voters) == 1 or not all(map(is_loopback, grpc_hosts)):
        return None
    peers = [PeerListener(node_id, address, "") for node_id, address in voters.items()]
    CHANNELS.set(_PeerChannels(PeerAccess(config.node_id, "", peers, None)))
    return ",".join(voters.values())
