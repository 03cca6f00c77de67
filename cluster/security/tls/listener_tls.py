"""The certificates of one listener, and their renewal. Import it only when TLS is configured: it loads `cryptography`.

A renewal creates a new SSL context and then switches to it. Loading a wrong key into a context that is in use
would break all later handshakes, and a CA cannot be removed from a context.
"""

import asyncio
import ssl
from functools import cached_property
from typing import NamedTuple

from cryptography import x509

from ottla.certificates.errors import CertificateError
from ottla.certificates.key_material import KeyMaterial, alternative_names, expiry_s, is_valid_for
from ottla.certificates.pem_sources import PemTexts
from ottla.cluster.counters import TlsCounters
from ottla.cluster.errors import ConfigurationError
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.security.tls.distinguished_names import subject_of
from ottla.cluster.security.tls.handshakes import TlsAcceptor, TlsConnection
from ottla.cluster.security.tls.principal_mapper import PrincipalMapper
from ottla.cluster.security.tls.server_context import server_context
from ottla.cluster.security.tls.tls_settings import TlsSettings
from ottla.common.callbacks import Callbacks
from ottla.common.clock import real_time
from ottla.common.node_log import get_logger

log = get_logger("tls")

KNOWN_CLIENTS_MAX = 1024


class CertifiedClient(NamedTuple):
    """The owner of a client certificate."""

    principal: str
    expires_s: float
    """When the certificate expires, in seconds since the epoch."""


class LoadedTls(NamedTuple):
    """One version of a listener's settings and certificates."""

    settings: TlsSettings
    texts: PemTexts
    material: KeyMaterial
    context: ssl.SSLContext
    mapper: PrincipalMapper
    clients: dict[bytes, CertifiedClient]
    """Caches the owners of client certificates, by their DER."""


class ListenerTls:
    """Encrypts the connections of one listener, and identifies clients by their certificates."""

    def __init__(self, name: str, settings: TlsSettings, *, is_grpc: bool = False) -> None:
        """Load the certificates of the listener `name`. With `is_grpc`, negotiate HTTP/2. Raises ConfigurationError."""
        self.name = name
        self.counters = TlsCounters()
        self.on_renewal: Callbacks[str, str] = Callbacks()
        """Runs with the listener's name, and with the reason if changed files were refused."""
        self._is_grpc = is_grpc
        self._failure = ""
        try:
            self._use_certificates(self._load(settings, settings.pem_sources().read_pems()))
        except CertificateError as error:
            raise ConfigurationError(f"listener {name}: {error}") from None

    @property
    def context(self) -> ssl.SSLContext:
        """The context for the next handshake."""
        return self._loaded.context

    @property
    def requires_certificate(self) -> bool:
        """Whether every client must present a certificate."""
        return self._loaded.settings.ssl_client_auth == "required"

    @cached_property
    def _acceptor(self) -> TlsAcceptor:
        return TlsAcceptor(self)

    def socket_protocol(self, protocol: asyncio.BaseProtocol) -> asyncio.BaseProtocol:
        """Return the protocol for a new socket. `protocol` is connected after the handshake."""
        return TlsConnection(self._acceptor, protocol)

    def abort_handshakes(self) -> None:
        """Close the connections that are not established: the listener stops."""
        self._acceptor.abort_handshakes()

    def check_advertised_host(self, host: str) -> None:
        """Warn if the certificate lacks the host. That is no error: a proxy may have a certificate of its own."""
        certificate = self._loaded.material.chain[0]
        if not is_valid_for(certificate, host):
            log.warning(
                "the certificate lacks the advertised host, so clients will refuse it",
                listener=self.name,
                host=host,
                certificate_names=",".join(alternative_names(certificate)),
                hint="set advertised.listeners, or add the host to the certificate; see docs/operations/security.md",
            )

    def principal_of(self, certificate: bytes) -> str:
        """Return the principal of a verified certificate. Raises CertificateError if it is refused."""
        return self.client_of(certificate).principal

    def client_of(self, certificate: bytes) -> CertifiedClient:
        """Return the owner of a certificate that a handshake has verified, as DER. Raises CertificateError.

        The expiry is checked again, because a connection can outlive its certificate.
        """
        clients = self._loaded.clients
        client = clients.get(certificate)
        if client is None:
            try:
                parsed = x509.load_der_x509_certificate(certificate)
                client = CertifiedClient(self._identify(parsed), expiry_s(parsed))
            except ValueError, x509.InvalidVersion:
                raise CertificateError("the client's certificate is not valid DER") from None
            if len(clients) >= KNOWN_CLIENTS_MAX:
                del clients[next(iter(clients))]
            clients[certificate] = client
        if real_time.time() > client.expires_s:
            raise CertificateError(f"the certificate of {client.principal} has expired: renew it and connect again")
        return client

    def _identify(self, certificate: x509.Certificate) -> str:
        principal = self._loaded.mapper.principal_of(subject_of(certificate.tbs_certificate_bytes))
        if principal == THIS_BROKER.principal:
            raise CertificateError(f"{principal} is reserved for the nodes: issue a certificate with another subject")
        return principal

    async def renew_certificates(self, settings: TlsSettings | None = None) -> None:
        """Use changed files, or these new settings, for new connections. If they are invalid, nothing changes.

        Do not call it concurrently.
        """
        try:
            loaded = await asyncio.to_thread(self._load_if_changed, settings or self._loaded.settings)
        except CertificateError as error:
            self._renewal_failed(str(error))
            return
        self._failure = ""
        self.counters.is_outdated = False
        if loaded is not None:
            self._use_certificates(loaded)
            self.counters.reloads += 1
            expires = f"{loaded.material.chain[0].not_valid_after_utc:%Y-%m-%d}"
            log.info("certificates reloaded", listener=self.name, expires=expires)
            self.on_renewal.run(self.name, "")

    def _renewal_failed(self, reason: str) -> None:
        """Count and log a failure, unless it is the same as the last one."""
        self.counters.is_outdated = True
        if reason != self._failure:
            self._failure = reason
            self.counters.failed_reloads += 1
            log.error("certificates not reloaded: the previous ones stay in use", listener=self.name, reason=reason)
            self.on_renewal.run(self.name, reason)

    def _load_if_changed(self, settings: TlsSettings) -> LoadedTls | None:
        texts = settings.pem_sources().read_pems()
        if (settings, texts) == self._loaded[:2]:
            return None
        if settings.ssl_client_auth != self._loaded.settings.ssl_client_auth:
            raise CertificateError("a change of ssl.client.auth needs a restart")
        return self._load(settings, texts)

    def _load(self, settings: TlsSettings, texts: PemTexts) -> LoadedTls:
        if texts.key is None:
            raise CertificateError(
                f"TLS needs a key and a certificate: set listener.name.{self.name.lower()}.ssl.keystore.location; "
                f"docs/operations/security.md shows how to create them"
            )
        if texts.trust is None and settings.ssl_client_auth != "none":
            raise CertificateError(
                f"client certificates need a CA: set listener.name.{self.name.lower()}.ssl.truststore.location"
            )
        mapper = PrincipalMapper(settings.ssl_principal_mapping_rules)
        material = KeyMaterial(texts, real_time.time())
        context = server_context(settings)
        if self._is_grpc:
            context.set_alpn_protocols(["h2"])
        material.load_into(context)
        return LoadedTls(settings, texts, material, context, mapper, {})

    def _use_certificates(self, loaded: LoadedTls) -> None:
        self._loaded: LoadedTls = loaded
        now_s = real_time.time()
        chain, cas = map(expiry_s, loaded.material.chain), (ca.end_s for ca in loaded.material.trusted)
        for kind, ends_s in (("certificate", chain), ("ca", cas)):
            # A bundle may contain CAs that expired long ago.
            valid = [expires_s for expires_s in ends_s if expires_s >= now_s]
            if valid:
                self.counters.expiry_s[kind] = min(valid)
            else:
                self.counters.expiry_s.pop(kind, None)
