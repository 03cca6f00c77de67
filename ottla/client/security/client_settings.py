"""Checks the settings of a client's configuration. The keys are those of Kafka's Java client and of librdkafka."""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from ottla.certificates.pem_sources import PEM_KEYS
from ottla.common.secret import Secret
from ottla.common.setting_names import intended_key
from ottla.errors import ErrorCode, OttlaError

BOOTSTRAP, PROTOCOL, MECHANISM = "bootstrap.servers", "security.protocol", "sasl.mechanism"
USER, PASSWORD, PASSWORD_FILE = "sasl.username", "sasl.password", "sasl.password.location"
TOKEN, TOKEN_FILE = "sasl.oauthbearer.token", "sasl.oauthbearer.token.location"
CLAIM_CHECK_URL, CLAIM_CHECK_MAX_BYTES = "claim.check.url", "claim.check.max.bytes"
PROXY = "http.proxy.enable"
OBJECT_BYTES_MAX = 4 << 30
"""A value is written with one request, which S3 limits to 5 GB."""
_CHOICES = {
    PROTOCOL: ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"),
    MECHANISM: ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"),
    PROXY: ("TRUE", "FALSE"),
    "ssl.keystore.type": ("PEM",),
    "ssl.truststore.type": ("PEM",),
}
_SYNONYMS = {"ssl.ca.location": "ssl.truststore.location", "sasl.mechanisms": MECHANISM}
_LOGINS = (PASSWORD, PASSWORD_FILE, TOKEN, TOKEN_FILE)
KEYS = frozenset({BOOTSTRAP, USER, CLAIM_CHECK_URL, CLAIM_CHECK_MAX_BYTES, *_LOGINS, *_CHOICES, *_SYNONYMS, *PEM_KEYS})
_JAAS_OPTION = re.compile(r"""\b(username|password)\s*=\s*(?:"((?:\\.|[^"\\])*)"|'([^']*)'|([^\s;]+))""")


class ClientConfigError(OttlaError):
    """A client's configuration is invalid, or a file that it names cannot be used."""

    code = ErrorCode.INVALID_CONFIG


class ClaimCheckSettings(NamedTuple):
    """Where large values are stored, "" for nowhere, and how large they may be."""

    url: str = ""
    max_bytes: int = 256 << 20


def claim_check_settings(settings: Mapping[str, Secret]) -> ClaimCheckSettings:
    """Return the settings for large values. Raises ClientConfigError."""
    if CLAIM_CHECK_URL not in settings:
        if CLAIM_CHECK_MAX_BYTES in settings:
            raise ClientConfigError(f"{CLAIM_CHECK_MAX_BYTES} needs {CLAIM_CHECK_URL}")
        return ClaimCheckSettings()
    from ottla.object_store.urls import normalized_url

    size = settings.get(CLAIM_CHECK_MAX_BYTES, Secret(str(ClaimCheckSettings().max_bytes))).reveal()
    if not re.fullmatch(r"[1-9]\d{0,9}", size) or int(size) > OBJECT_BYTES_MAX:
        raise ClientConfigError(f"{CLAIM_CHECK_MAX_BYTES} = {size!r}: must be a number from 1 to {OBJECT_BYTES_MAX}")
    try:
        return ClaimCheckSettings(normalized_url(settings[CLAIM_CHECK_URL].reveal()), int(size))
    except ValueError as error:
        raise ClientConfigError(f"{CLAIM_CHECK_URL} is invalid: {error}") from None


def checked_settings(given: Mapping[str, object], folder: Path) -> dict[str, Secret]:
    """Return the settings by their main names, with `security.protocol`.

    Raises ClientConfigError.

    Args:
        folder: Relative paths start here.
    """
    settings: dict[str, Secret] = {}
    for name, value in _flattened(given):
        key = _SYNONYMS.get(name, name)
        if key not in KEYS:
            near = intended_key(key, KEYS)
            raise ClientConfigError(f"unknown key {key}" + (f"; did you mean {near}?" if near else ""))
        if key in _CHOICES and (value := value.upper()) not in _CHOICES[key]:
            raise ClientConfigError(f"{key} = {value!r}: must be one of {', '.join(_CHOICES[key])}")
        settings.pop(key, None)
        if value:
            settings[key] = Secret(str(folder / Path(value).expanduser()) if key.endswith(".location") else value)
    logins = [key for key in _LOGINS if key in settings]
    # Credentials without a protocol never travel in plain text.
    usual = "SASL_SSL" if logins else "SSL" if settings.keys() & PEM_KEYS else "PLAINTEXT"
    protocol = settings.setdefault(PROTOCOL, Secret(usual)).reveal()
    if len(logins) > 1:
        raise ClientConfigError(f"{logins[0]} and {logins[1]} are both set: remove one of them")
    if (USER in settings) != (PASSWORD in settings or PASSWORD_FILE in settings):
        raise ClientConfigError(f"{USER} and {PASSWORD} (or {PASSWORD_FILE}) must be set together")
    if ":" in settings.get(USER, Secret()).reveal():
        raise ClientConfigError(f"{USER} must not contain a colon: HTTP's basic authentication cannot carry it")
    if protocol.startswith("SASL") and not logins:
        raise ClientConfigError(f"{PROTOCOL} = {protocol} needs {USER} and {PASSWORD}, or {TOKEN_FILE}")
    if logins and not protocol.startswith("SASL"):
        raise ClientConfigError(f"{logins[0]} needs {PROTOCOL} = SASL_SSL, not {protocol}")
    return settings


def security_properties(properties: Mapping[str, str]) -> dict[str, str]:
    """Return the security settings among the properties of Kafka's tools, with the user of `sasl.jaas.config`."""
    settings = {key: value for key, value in properties.items() if key in KEYS and key != BOOTSTRAP}
    for name, quoted, *plain in _JAAS_OPTION.findall(properties.get("sasl.jaas.config", "")):
        settings[f"sasl.{name}"] = re.sub(r"\\(.)", r"\1", quoted) or "".join(plain)
    return settings


def _flattened(table: Mapping[str, object], prefix: str = "") -> Iterator[tuple[str, str]]:
    for key, value in table.items():
        if isinstance(value, Mapping):
            yield from _flattened(value, f"{prefix}{key}.")
        elif isinstance(value, list | tuple):
            yield f"{prefix}{key}", ",".join(map(str, value))
        elif value is not None:
            yield f"{prefix}{key}", str(value)
