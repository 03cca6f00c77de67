"""Serves ottla.v1 on the peer listener, for calls that another node's console makes in the name of its user.

This is like Kafka's Envelope request (KIP-590): the caller proves that it is a node and names the user, and the usual
guards, quotas and audit entries apply to that user.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, cast

import grpc
import msgspec

from ottla.cluster.listeners.grpc.caller import Context, set_caller
from ottla.cluster.listeners.grpc.limits.request_memory import RequestMemory
from ottla.cluster.listeners.grpc.server import register_services
from ottla.cluster.peers.grpc_network import GrpcPeerNetwork
from ottla.cluster.security.caller import CALLER_KEY, Caller

Handler = Callable[[Any, Context], Awaitable[Any]]


def serve_forwarded_calls(network: GrpcPeerNetwork, memory: RequestMemory, *services: object) -> None:
    """Add the guarded services, in the order of `register_services`, to a peer listener that has not started yet."""
    checked: list[Any] = [_ForwardedService(service, network) for service in services]
    register_services(network, memory, *checked)


class _ForwardedService:
    def __init__(self, service: object, network: GrpcPeerNetwork) -> None:
        self._service = service
        self._network = network

    def __getattr__(self, name: str) -> Handler:
        method: Handler = getattr(self._service, name)

        async def call(request: object, context: Context) -> object:
            await self._network.check_caller(context, name)
            caller = _named_caller(cast("Any", context.invocation_metadata()) or ())
            if caller is None:
                await context.abort(grpc.StatusCode.INVALID_ARGUMENT, f"a forwarded call needs a user in {CALLER_KEY}")
            set_caller(caller)
            return await method(request, context)

        return call


def _named_caller(metadata: Sequence[tuple[str, bytes]]) -> Caller | None:
    try:
        caller = msgspec.json.decode(dict(metadata).get(CALLER_KEY, b""), type=Caller)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None
    # The authorizer takes a caller without a listener for the broker itself.
    return caller if caller.listener else None
