"""Keeps the console of an HTTP listener without logins from being a way around the other listeners. Pure."""

from collections.abc import Mapping

from ottla.cluster.console.site.errors import ConsoleDeniedError
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.security.caller import Caller
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.loopback import is_loopback

_ALL_ADDRESSES = ("0.0.0.0", "[::]")


class AnonymousAccess:
    """Admits a caller without a login only if a gRPC listener would admit it, too.

    Operators open the HTTP listener for health checks and metrics. They do not expect that it deletes topics.
    """

    def __init__(self, bound: Mapping[str, Endpoint], security: Mapping[str, ListenerSecurity]) -> None:
        """Take the listeners by name. On a node without gRPC listeners, the Kafka listeners decide."""
        self._bound = bound
        deciding = [endpoint for endpoint in bound.values() if endpoint.is_grpc] or [
            endpoint for endpoint in bound.values() if endpoint.is_kafka
        ]
        self._open_hosts = {endpoint.host for endpoint in deciding if not security[endpoint.name].requires_login}

    def admit_anonymous(self, caller: Caller, local_address: str) -> None:
        """Raise ConsoleDeniedError unless the caller can reach a listener without logins.

        Args:
            local_address: The address of this machine to which the caller has connected.
        """
        reached = {*_ALL_ADDRESSES, self._bound[caller.listener].host, local_address, f"[{local_address}]"}
        if self._open_hosts & reached or (self._open_hosts and is_loopback(caller.host)):
            return
        reason = f"do not listen on {local_address}" if self._open_hosts else "need a login"
        raise ConsoleDeniedError(
            f"the console is closed on listener {caller.listener}, because that needs no login while this node's gRPC "
            f"listeners {reason}: add {caller.listener}:SASL_SSL to listener.security.protocol.map"
        )
