"""Finds a key, its certificates and the trusted CAs by Kafka's `ssl.*` settings (KIP-651): in files or inline."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from ottla.certificates.errors import CertificateError
from ottla.common.secret import Secret

KEY_SOURCES = ("ssl.keystore.location", "ssl.key.location", "ssl.keystore.key")
CHAIN_SOURCES = ("ssl.keystore.location", "ssl.certificate.location", "ssl.keystore.certificate.chain")
TRUST_SOURCES = ("ssl.truststore.location", "ssl.truststore.certificates")
KEY_PASSWORD = "ssl.key.password"
PEM_KEYS = frozenset({*KEY_SOURCES, *CHAIN_SOURCES, *TRUST_SOURCES, KEY_PASSWORD})
FILE_BYTES_MAX = 4 << 20


@dataclass(frozen=True)
class PemText:
    """The content of a file or of an inline setting."""

    origin: str
    """Names the text in errors."""
    data: bytes = field(repr=False)


class PemTexts(NamedTuple):
    """All that the settings refer to, as it was at one moment. A part that is not configured is None."""

    key: PemText | None
    chain: PemText | None
    trust: PemText | None
    password: Secret


class PemSources:
    """Reads the key, the certificate chain and the trusted CAs from where the settings say."""

    def __init__(self, settings: Mapping[str, str | Secret]) -> None:
        """Raises CertificateError if the settings contradict each other."""
        self._values = {
            key: value if isinstance(value, Secret) else Secret(value)
            for key, value in settings.items()
            if key in PEM_KEYS and value
        }
        self._key, self._chain, self._trust = map(self._one_of, (KEY_SOURCES, CHAIN_SOURCES, TRUST_SOURCES))
        if bool(self._key) != bool(self._chain):
            missing = CHAIN_SOURCES if self._key else KEY_SOURCES
            raise CertificateError(f"{self._key or self._chain} is set, so {missing[1]} or {missing[2]} is needed, too")

    def read_pems(self) -> PemTexts:
        """Read each file once. This blocks. Raises CertificateError."""
        texts = {key: self._text(key) for key in dict.fromkeys((self._key, self._chain, self._trust)) if key}
        password = self._values.get(KEY_PASSWORD, Secret())
        return PemTexts(texts.get(self._key), texts.get(self._chain), texts.get(self._trust), password)

    def _one_of(self, keys: tuple[str, ...]) -> str:
        present = [key for key in keys if key in self._values]
        if len(present) > 1:
            raise CertificateError(f"{present[0]} and {present[1]} are both set: remove one of them")
        return present[0] if present else ""

    def _text(self, key: str) -> PemText:
        value = self._values[key].reveal()
        if not key.endswith(".location"):
            return PemText(key, value.encode(errors="replace"))
        if "-----" in value or "\0" in value:
            raise CertificateError(f"{key} must be the name of a file, not its content")
        origin = f"{key} ({value})"
        try:
            with Path(value).open("rb") as file:
                data = file.read(FILE_BYTES_MAX + 1)
        except OSError as error:
            raise CertificateError(f"{origin} cannot be read: {error.strerror}") from None
        if len(data) > FILE_BYTES_MAX:
            raise CertificateError(f"{origin} is longer than {FILE_BYTES_MAX} bytes: it is not a PEM file")
        return PemText(origin, data)
