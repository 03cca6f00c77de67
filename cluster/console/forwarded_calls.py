"""Serves ottla.v1 on the peer listener, for calls that another node's console makes in the name of its user.

This is like Kafka's Envelope request (KIP-590): the caller proves that it is a node and names the user, and the usual
guards, quotas and audit entries apply to that user.
"""

import msgspec

from ottla.cluster.grpc_transport.headers import decode_binary
from ottla.cluster.grpc_transport.server_call import IncomingCall, ServerCall
from ottla.cluster.listeners.grpc.logins import Logins
from ottla.cluster.peers.grpc_network import GrpcPeerNetwork
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.caller import CALLER_KEY, Caller
from ottla.kraft.metadata.errors import InvalidRequestError


class ForwardedLogins(Logins):
    """Takes the client of a call from the node that has identified it."""

    def __init__(self, network: GrpcPeerNetwork) -> None:
        self._network = network

    async def log_in_call(self, method: str, incoming: IncomingCall) -> tuple[Caller, Login]:
        """Return the user that the call names. Ends the call unless it comes from a node of this cluster."""
        assert isinstance(incoming, ServerCall)
        self._network.check_caller(incoming, method)
        caller = _named_caller(incoming.header(CALLER_KEY.encode()))
        if caller is None:
            raise InvalidRequestError(f"a forwarded call needs a user in {CALLER_KEY}")
        return caller, Login(caller.principal)


def _named_caller(header: str) -> Caller | None:
    try:
        caller = msgspec.json.decode(decode_binary(header), type=Caller)
    except msgspec.DecodeError, ValueError:
        return None
    # The authorizer takes a caller without a listener for the broker itself.
    return caller if caller.listener else None
