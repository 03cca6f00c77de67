"""Which listeners use TLS and SASL: `listener.security.protocol.map`, and the refusal of insecure listeners."""

from enum import Enum

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings.endpoints import PEER, listeners
from ottla.cluster.settings.loopback import is_loopback
from ottla.cluster.settings.node_config import NodeConfig

KEY = "listener.security.protocol.map"


class SecurityProtocol(Enum):
    """Says how a listener protects its connections, with Kafka's names."""

    PLAINTEXT = "PLAINTEXT"
    SSL = "SSL"
    SASL_PLAINTEXT = "SASL_PLAINTEXT"
    SASL_SSL = "SASL_SSL"

    @property
    def uses_tls(self) -> bool:
        """Whether connections are encrypted."""
        return self in (SecurityProtocol.SSL, SecurityProtocol.SASL_SSL)

    @property
    def uses_sasl(self) -> bool:
        """Whether clients must log in."""
        return self in (SecurityProtocol.SASL_PLAINTEXT, SecurityProtocol.SASL_SSL)


def security_protocols(config: NodeConfig) -> dict[str, SecurityProtocol]:
    """Return the protocol of every listener, by name. Raises ConfigurationError."""
    names = list(listeners(config))
    protocols: dict[str, SecurityProtocol] = {}
    for part in filter(None, (item.strip() for item in config.listener_security_protocol_map.split(","))):
        name, _, protocol = (item.strip() for item in part.partition(":"))
        if protocol.upper() not in SecurityProtocol.__members__:
            raise ConfigurationError(f"{KEY}: {part!r} is not NAME:{'|'.join(SecurityProtocol.__members__)}")
        if name == protocol.upper():
            # Kafka's default maps each protocol to itself. No listener of Ottla can have such a name.
            continue
        if name not in names:
            raise ConfigurationError(f"{KEY}: {name} is not in listeners, which has {', '.join(names)}")
        if name in protocols:
            raise ConfigurationError(f"{KEY}: {name} is listed twice")
        protocols[name] = SecurityProtocol[protocol.upper()]
    if PEER in protocols and protocols[PEER].uses_sasl:
        raise ConfigurationError(f"{KEY}: PEER must be PLAINTEXT or SSL; nodes identify each other by certificates")
    if unknown := config.listener_overrides.keys() - {name.lower() for name in names}:
        raise ConfigurationError(f"listener.name.{min(unknown)}.*: listeners has only {', '.join(names)}")
    return {name: protocols.get(name, SecurityProtocol.PLAINTEXT) for name in names}


def listener_config(config: NodeConfig, name: str, protocol: SecurityProtocol) -> NodeConfig:
    """Return the settings of one listener, with its overrides.

    A SASL listener asks for client certificates only by an override (KIP-684). The peer listener takes no `ssl.*`
    setting of the client listeners, because it must not trust their CA by accident.
    """
    if name == PEER:
        return config.for_listener(name, without=("ssl.",))
    return config.for_listener(name, without=("ssl.client.auth",) if protocol.uses_sasl else ())


def insecure_listeners(config: NodeConfig) -> dict[str, str]:
    """Return the listeners that lack encryption or authentication, with the reason. Raises ConfigurationError."""
    reasons = {}
    for name, protocol in security_protocols(config).items():
        if not protocol.uses_tls:
            reasons[name] = "has no encryption"
        elif name == PEER:
            if config.peer_tls_migration:
                reasons[name] = "also connects without TLS (peer.tls.migration)"
        elif not protocol.uses_sasl and config.for_listener(name).ssl_client_auth != "required":
            reasons[name] = "has no authentication"
    return reasons


def refuse_insecure_listeners(config: NodeConfig) -> None:
    """Raise ConfigurationError if an insecure listener is bound beyond loopback, unless the settings allow that."""
    bound = listeners(config)
    exposed = [
        f"{name}://{bound[name].address} {reason}"
        for name, reason in insecure_listeners(config).items()
        if not is_loopback(bound[name].host)
    ]
    if exposed and not config.allow_insecure_listeners:
        raise ConfigurationError(
            f"other machines could reach an insecure listener: {'; '.join(exposed)}. Listen on 127.0.0.1, or use "
            f"SASL_SSL or SSL with ssl.client.auth=required in {KEY} (docs/operations/security.md); "
            f"on a network that you trust, set "
            f"allow.insecure.listeners=true"
        )
