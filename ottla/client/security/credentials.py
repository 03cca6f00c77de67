"""The certificates and the login of a client at one moment."""

import base64
import re
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ottla.certificates.pem_sources import PemSources, PemTexts
from ottla.client.security import client_settings as keys
from ottla.client.security.client_settings import ClientConfigError
from ottla.common.client_tls import client_context
from ottla.common.clock import real_time
from ottla.common.http_proxy import is_loopback
from ottla.common.secret import Secret
from ottla.common.text_files import TextFileError, read_secret

if TYPE_CHECKING:
    from ottla.certificates.key_material import KeyMaterial

SECRET_BYTES_MAX = 64 << 10
TOKEN_LIFETIME_S = 3600
"""librdkafka needs to be told a lifetime. The broker checks the real one."""
_TOKEN = re.compile(r"[A-Za-z0-9._~+/-]+=*")
"""RFC 6750, 2.1."""


class ClientCredentials:
    """Holds what a client needs to open connections and to log in. It never changes; a renewal replaces it."""

    def __init__(self, settings: Mapping[str, Secret], earlier: ClientCredentials | None = None) -> None:
        """Read the files that the settings name.

        Raises ClientConfigError, CertificateError.

        Args:
            earlier: Its certificates are reused if their files are the same.
        """
        self.user = settings.get(keys.USER, Secret()).reveal()
        self.password = settings.get(keys.PASSWORD) or _read_secret(settings, keys.PASSWORD_FILE)
        self.token = settings.get(keys.TOKEN) or _read_secret(settings, keys.TOKEN_FILE)
        if self.token and not _TOKEN.fullmatch(self.token.reveal()):
            raise ClientConfigError("the bearer token has characters that a token cannot have; give the token alone")
        usual = Secret("OAUTHBEARER" if self.token else "SCRAM-SHA-512")
        self.mechanism = settings.get(keys.MECHANISM, usual).reveal()
        """The SASL mechanism for Kafka listeners."""
        self.uses_proxy = settings.get(keys.PROXY, Secret()).reveal() == "TRUE"
        """Whether connections to nodes use the HTTP proxy of the environment."""
        self._texts: PemTexts | None = None
        self.tls: KeyMaterial | None = None
        """None for plain text."""
        if settings[keys.PROTOCOL].reveal().endswith("SSL"):
            from ottla.certificates import key_material

            self._texts = PemSources(settings).read_pems()
            if earlier is not None and earlier.has_read(self._texts):
                self.tls = earlier.tls
            else:
                self.tls = key_material.KeyMaterial(self._texts, real_time.time())

    def has_read(self, texts: PemTexts) -> bool:
        """Whether the certificates come from these texts."""
        return texts == self._texts

    @property
    def logs_in(self) -> bool:
        """Whether there is a password or a token."""
        return bool(self.user or self.token)

    def grpc_metadata(self) -> tuple[tuple[str, str], ...]:
        """Return the `authorization` header for a call, if there is a login."""
        if self.token:
            return (("authorization", f"Bearer {self.token.reveal()}"),)
        if self.user:
            pair = base64.b64encode(f"{self.user}:{self.password.reveal()}".encode())
            return (("authorization", f"Basic {pair.decode()}"),)
        return ()

    def librdkafka_settings(self) -> dict[str, Any]:
        """Return the same certificates and login as settings of confluent-kafka."""
        settings: dict[str, Any] = {"security.protocol": "SASL_" * self.logs_in + ("SSL" if self.tls else "PLAINTEXT")}
        if self.tls is not None:
            pems = {"ca": self.tls.trusted_pem, "key": self.tls.key_pem, "certificate": self.tls.chain_pem}
            settings |= {f"ssl.{name}.pem": pem.decode() for name, pem in pems.items() if pem}
        if self.logs_in:
            settings[keys.MECHANISM] = self.mechanism
        if self.token:
            settings["oauth_cb"] = lambda _: (self.token.reveal(), real_time.time() + TOKEN_LIFETIME_S)
        elif self.user:
            settings |= {keys.USER: self.user, keys.PASSWORD: self.password.reveal()}
        return settings

    def check_address(self, address: str) -> None:
        """Raise ClientConfigError if a login would cross a network without TLS."""
        if self.logs_in and self.tls is None and not is_loopback(address):
            raise ClientConfigError(
                f"credentials are not sent to {address} without TLS: set {keys.PROTOCOL} = SASL_SSL; SASL_PLAINTEXT "
                f"works only on loopback"
            )

    def ssl_context(self) -> ssl.SSLContext | None:
        """Return a new context for sockets; None for plain text. Without a truststore it trusts the system's CAs."""
        if self.tls is None:
            return None
        context = client_context(self.tls.trusted_pem)
        self.tls.load_key_into(context)
        return context


def _read_secret(settings: Mapping[str, Secret], key: str) -> Secret:
    if key not in settings:
        return Secret()
    try:
        return Secret(read_secret(Path(settings[key].reveal()), key, SECRET_BYTES_MAX))
    except TextFileError as error:
        raise ClientConfigError(str(error)) from None
