"""Checks the `sasl.*` settings of one listener."""

from urllib.parse import urlsplit

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.security.authentication.login import MECHANISMS, OAUTHBEARER, PLAIN
from ottla.cluster.security.authentication.settings import SaslSettings, TokenSettings
from ottla.cluster.settings.node_config import NodeConfig
from ottla.cluster.settings.security_protocols import SecurityProtocol

JWKS_KEY = "sasl.oauthbearer.jwks.endpoint.url"


def sasl_settings(name: str, settings: NodeConfig, protocol: SecurityProtocol) -> SaslSettings:
    """Return how a listener authenticates; it has no mechanisms unless it uses SASL. Raises ConfigurationError."""
    if not protocol.uses_sasl:
        return SaslSettings(())
    try:
        mechanisms = _mechanisms(settings, protocol)
        tokens = _token_settings(settings) if OAUTHBEARER in mechanisms else None
    except ConfigurationError as error:
        raise ConfigurationError(f"listener {name}: {error}") from None
    return SaslSettings(
        mechanisms,
        tokens,
        max_frame_bytes=settings.sasl_server_max_receive_size,
        login_timeout_ms=settings.sasl_server_login_timeout_ms,
        failure_delay_ms=settings.connection_failed_authentication_delay_ms,
        session_ms=settings.connections_max_reauth_ms,
    )


def _mechanisms(settings: NodeConfig, protocol: SecurityProtocol) -> tuple[str, ...]:
    named = settings.sasl_enabled_mechanisms.upper().replace(",", " ").split()
    for mechanism in named:
        if mechanism not in MECHANISMS:
            raise ConfigurationError(
                f"sasl.enabled.mechanisms: {mechanism} is unknown; choose from {', '.join(MECHANISMS)}"
            )
    is_default = {PLAIN: protocol.uses_tls, OAUTHBEARER: bool(settings.sasl_oauthbearer_jwks_endpoint_url)}
    return tuple(dict.fromkeys(named or (mechanism for mechanism in MECHANISMS if is_default.get(mechanism, True))))


def _token_settings(settings: NodeConfig) -> TokenSettings:
    """Unlike Kafka, require issuer and audience: a provider signs tokens for other services with the same keys."""
    url, issuer = settings.sasl_oauthbearer_jwks_endpoint_url.strip(), settings.sasl_oauthbearer_expected_issuer.strip()
    audiences = tuple(filter(None, map(str.strip, settings.sasl_oauthbearer_expected_audience.split(","))))
    for key, value in (
        (JWKS_KEY, url),
        ("sasl.oauthbearer.expected.issuer", issuer),
        ("sasl.oauthbearer.expected.audience", audiences),
    ):
        if not value:
            raise ConfigurationError(f"OAUTHBEARER needs {key}: set it")
    if not _is_safe_url(url):
        # The value is not shown: it may contain a password.
        raise ConfigurationError(f"{JWKS_KEY} must be https://HOST/PATH, without a user name, or file:///PATH")
    return TokenSettings(
        url,
        issuer,
        audiences,
        subject_claim=settings.sasl_oauthbearer_sub_claim_name,
        clock_skew_s=settings.sasl_oauthbearer_clock_skew_seconds,
        refresh_ms=settings.sasl_oauthbearer_jwks_endpoint_refresh_ms,
        backoff_ms=settings.sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms,
    )


def _is_safe_url(url: str) -> bool:
    try:
        parts = urlsplit(url)
        if url.startswith("file:"):
            return parts.netloc in ("", "localhost") and bool(parts.path)
        return url.startswith("https://") and bool(parts.hostname) and parts.username is None and parts.port != 0
    except ValueError:
        return False
