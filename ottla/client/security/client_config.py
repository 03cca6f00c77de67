"""`ottla.ClientConfig`, and how a client without one finds it."""

import logging
import os
from collections.abc import Mapping, Sequence
from contextvars import ContextVar
from pathlib import Path
from typing import Self

from ottla.certificates.errors import CertificateError
from ottla.client.security.client_settings import BOOTSTRAP, ClientConfigError, checked_settings, claim_check_settings
from ottla.client.security.credentials import ClientCredentials
from ottla.common.clock import real_time
from ottla.common.secret import Secret
from ottla.common.text_files import TextFileError, parse_toml, read_text

log = logging.getLogger("ottla")

ENVIRONMENT_VARIABLE = "OTTLA_CLIENT_CONFIG"
CHECK_FILES_S = 1.0


class ClientConfig:
    """Tells clients where a cluster is, which CA to trust, and how to log in. Pass it in place of the addresses:

    ```python
    config = ottla.ClientConfig.from_file("admin.toml")
    async with ottla.Producer(config) as producer: ...
    ```

    Clients without it use the file that OTTLA_CLIENT_CONFIG names. Changed files apply to later calls.

    Args:
        settings: Values by Kafka's keys, such as `bootstrap.servers`, `ssl.truststore.location`, `sasl.username` and
            `sasl.password`.
        file: A TOML file with further settings, which `settings` override.

    Raises:
        ClientConfigError: A setting is invalid, or a file cannot be used.
    """

    def __init__(self, settings: Mapping[str, object] | None = None, *, file: Path | None = None) -> None:
        self._given = dict(settings or {})
        self._file = file and file.absolute()
        self._folder = Path.cwd() if self._file is None else self._file.parent
        self._failure = ""
        self._checked_s = real_time.monotonic()
        checked, self._credentials = self._read(None)
        self.bootstrap = checked.get(BOOTSTRAP, Secret()).reveal()
        """The gRPC addresses of `bootstrap.servers`; empty if the key is not set."""
        self.claim_check = claim_check_settings(checked)
        """The settings for large values. Later changes of the file do not apply to them."""

    @classmethod
    def from_file(cls, path: str | os.PathLike[str], settings: Mapping[str, object] | None = None) -> Self:
        """Read a TOML file.

        Args:
            path: The file. Relative paths in it start at its folder.
            settings: Values that override those of the file.

        Raises:
            ClientConfigError: A setting is invalid, or a file cannot be used.
        """
        return cls(settings, file=Path(path).expanduser())

    def __repr__(self) -> str:
        return f"ClientConfig(file={self._file}, bootstrap={self.bootstrap!r})"

    def credentials(self) -> ClientCredentials:
        """Return the current certificates and login. If changed files are invalid, the previous ones stay in use."""
        if real_time.monotonic() - self._checked_s >= CHECK_FILES_S:
            self._checked_s = real_time.monotonic()
            try:
                _, self._credentials = self._read(self._credentials)
                self._failure = ""
            except ClientConfigError as error:
                if str(error) != self._failure:
                    self._failure = str(error)
                    log.warning("the previous credentials stay in use: %s", error)
        return self._credentials

    def _read(self, earlier: ClientCredentials | None) -> tuple[dict[str, Secret], ClientCredentials]:
        try:
            settings = checked_settings({**self._from_file(), **self._given}, self._folder)
            credentials = ClientCredentials(settings, earlier)
            # A file is empty for a moment while it is rewritten, and an empty file means plain text.
            if earlier is not None and earlier.tls is not None and credentials.tls is None:
                raise ClientConfigError("it no longer uses TLS: restart the client if that is intended")
            return settings, credentials
        except (ClientConfigError, CertificateError, TextFileError) as error:
            raise ClientConfigError(f"{self._file or 'client configuration'}: {error}") from None

    def _from_file(self) -> dict[str, object]:
        if self._file is None:
            return {}
        try:
            return parse_toml(read_text(self._file, "the file"))
        except ValueError as error:
            raise ClientConfigError(f'the file is not TOML, with lines such as "key" = "value": {error}') from None


BootstrapOrConfig = str | Sequence[str] | ClientConfig | None
"""The first argument of every client: addresses, a configuration, or None for those of the environment."""

COMMAND_CONFIG: ContextVar[ClientConfig | None] = ContextVar("ottla_command_config", default=None)
"""Replaces OTTLA_CLIENT_CONFIG for the clients that are created in this context."""
embedded_addresses: set[str] = set()
"""The addresses of the clusters that this process runs. Their clients ignore OTTLA_CLIENT_CONFIG."""


def has_claim_check_url() -> bool:
    """Return whether a command can download large values. Otherwise it shows their claim checks."""
    config = default_config()
    return config is not None and bool(config.claim_check.url)


def default_config(addresses: Sequence[str] = ()) -> ClientConfig | None:
    """Return the configuration for a client that was given none. Raises ClientConfigError."""
    if not embedded_addresses.isdisjoint(addresses):
        return None
    path = os.environ.get(ENVIRONMENT_VARIABLE)
    return COMMAND_CONFIG.get() or (ClientConfig.from_file(path) if path else None)
