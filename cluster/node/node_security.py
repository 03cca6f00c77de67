"""Creates the security of a node's listeners from its settings, and renews their certificates while it runs."""

import asyncio
from collections.abc import Mapping
from typing import TYPE_CHECKING

from ottla.cluster.counters import TlsCounters
from ottla.cluster.errors import ConfigurationError
from ottla.cluster.limits.address_quotas import AddressQuotas
from ottla.cluster.limits.connection_gate import ConnectionGate
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.node.access.first_admin import has_first_admin
from ottla.cluster.node.access.security_removal import access_controls
from ottla.cluster.settings.endpoints import PEER, Endpoint, listeners
from ottla.cluster.settings.loopback import is_loopback
from ottla.cluster.settings.node_config import NodeConfig, SettingsSources
from ottla.cluster.settings.sasl_mechanisms import sasl_settings
from ottla.cluster.settings.security_protocols import (
    SecurityProtocol,
    insecure_listeners,
    listener_config,
    refuse_insecure_listeners,
    security_protocols,
)
from ottla.common.concurrency import wait_for_event
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError

if TYPE_CHECKING:
    from ottla.cluster.security.tls.listener_tls import ListenerTls
    from ottla.cluster.security.tls.peer_tls import PeerTls

log = get_logger("tls")

CHECK_FILES_S = 2.0


class NodeSecurity:
    """Owns the `ListenerSecurity` of each client listener, and the TLS between nodes."""

    def __init__(self, config: NodeConfig) -> None:
        """Load all certificates. Raises ConfigurationError."""
        refuse_insecure_listeners(config)
        self._protocols = security_protocols(config)
        self._bound = listeners(config)
        self.listeners = {
            name: self._listener(config, endpoint) for name, endpoint in listeners(config).items() if name != PEER
        }
        self.peers = self._peers(config)
        candidates = [*(listener.tls for listener in self.listeners.values()), self.peers]
        self.certificates: list[ListenerTls] = [tls for tls in candidates if tls is not None]
        self._reload_requested = asyncio.Event()
        self._sources: SettingsSources | None = None
        requires_login = any(listener.requires_login for listener in self.listeners.values())
        self.access_controls = access_controls(config, requires_login=requires_login)
        self.is_configured = bool(
            self.certificates
            or self.access_controls
            or has_first_admin(config)
            or config.audit_log_destination in ("file", "topic")
        )
        """Whether the node has any security setting."""
        if self.access_controls:
            self._check_peer_listener(config)

    def _check_peer_listener(self, config: NodeConfig) -> None:
        """Refuse an open peer listener, or warn of it if the operator has allowed it. Raises ConfigurationError."""
        peer, reason = listeners(config)[PEER], insecure_listeners(config).get(PEER)
        if reason is None or is_loopback(peer.host):
            return
        if config.is_insecure_by_image:
            raise ConfigurationError(
                f"PEER://{peer.address} {reason}, so anyone who can reach it could bypass this node's logins and ACLs. "
                "Add PEER:SSL to listener.security.protocol.map (docs/operations/security.md); on a network that you "
                "trust, set "
                "OTTLA_ALLOW_INSECURE_LISTENERS=true"
            )
        if not self._protocols[PEER].uses_tls:
            log.warning(
                "the peer listener has no TLS: anyone who can reach it has full access without logging in",
                address=peer.address,
                hint="add PEER:SSL to listener.security.protocol.map; see docs/operations/security.md",
            )

    @property
    def tls_counters(self) -> dict[str, TlsCounters]:
        """The counters of the listeners with certificates, by name."""
        return {tls.name: tls.counters for tls in self.certificates}

    def _listener(self, config: NodeConfig, endpoint: Endpoint) -> ListenerSecurity:
        protocol = self._protocols[endpoint.name]
        own = listener_config(config, endpoint.name, protocol)
        tls = None
        if protocol.uses_tls:
            from ottla.cluster.security.tls.listener_tls import ListenerTls

            tls = ListenerTls(endpoint.name, own, is_grpc=endpoint.is_grpc)
        gate = ConnectionGate(endpoint.name, own.max_connection_creation_rate)
        return ListenerSecurity(protocol, tls, sasl_settings(endpoint.name, own, protocol), gate)

    def _peers(self, config: NodeConfig) -> PeerTls | None:
        protocol = self._protocols[PEER]
        if protocol is SecurityProtocol.PLAINTEXT and not config.peer_tls_migration:
            return None
        from ottla.cluster.security.tls.peer_tls import PeerTls

        own = listener_config(config, PEER, protocol)
        return PeerTls(config.node_id, own, listens=protocol.uses_tls, migrates=config.peer_tls_migration)

    def check_advertised_hosts(self, advertised: Mapping[str, Endpoint]) -> None:
        """Warn of each advertised address that does not match its listener's IP versions or certificate."""
        for name, endpoint in advertised.items():
            if endpoint.host.startswith("[") and self._is_ipv4_only(bound := self._bound[name]):
                log.warning(
                    "a listener without IPv6 advertises an IPv6 address",
                    listener=f"{name}://{bound.address}",
                    advertised=endpoint.address,
                    hint=f"for both IP versions, put {name}://[::]:{bound.port} into `listeners`",
                )
        for name, listener in self.listeners.items():
            if listener.tls is not None:
                listener.tls.check_advertised_host(advertised[name].host)

    def _is_ipv4_only(self, bound: Endpoint) -> bool:
        if bound.host != "0.0.0.0":
            return bound.host.replace(".", "").isdigit()
        return not (bound.is_grpc or bound.name == PEER)

    def enforce_quotas(self, quotas: AddressQuotas) -> None:
        """Apply the quotas of addresses to new connections from now on."""
        for listener in self.listeners.values():
            listener.gate.quotas = quotas

    def reload_soon(self, sources: SettingsSources) -> None:
        """Read the settings again, and apply their `ssl.*` keys and the files that these name."""
        self._sources = sources
        self._reload_requested.set()

    async def run_renewals(self) -> None:
        """Apply changed certificates until cancelled. Without TLS this returns at once."""
        while self.certificates:
            await wait_for_event(self._reload_requested, CHECK_FILES_S)
            self._reload_requested.clear()
            config = await self._new_config()
            for tls in self.certificates:
                await tls.renew_certificates(config and listener_config(config, tls.name, self._protocols[tls.name]))

    async def _new_config(self) -> NodeConfig | None:
        """Return the settings if a reload was requested and they are valid."""
        sources, self._sources = self._sources, None
        if sources is None:
            return None
        try:
            return await asyncio.to_thread(sources.load_config)
        except OttlaError as error:
            log.error("settings not reloaded: the previous ones stay in use", reason=str(error))
            for tls in self.certificates:
                tls.counters.failed_reloads += 1
            return None
