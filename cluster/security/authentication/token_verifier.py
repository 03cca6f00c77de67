"""Checks bearer tokens, and keeps the identity provider's keys up to date."""

import asyncio
from collections.abc import Mapping
from contextlib import closing
from http.client import HTTPException
from pathlib import Path
from urllib.parse import unquote, urlsplit

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.security.authentication.errors import LoginUnavailableError
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.authentication.settings import TokenSettings
from ottla.cluster.security.authentication.tokens import SigningKey, key_id_of, parse_key_set, validate_token
from ottla.common.client_tls import client_context
from ottla.common.clock import Clock, real_time
from ottla.common.concurrency import wait_for_futures
from ottla.common.http_connection import http_connection
from ottla.common.node_log import get_logger
from ottla.common.secret import without_url_secrets

log = get_logger("security")

DOCUMENT_BYTES_MAX = 1 << 20
FETCH_TIMEOUT_S = 30.0
"""It includes the name lookup, which takes five seconds while the first name server is down."""
SILENCE_S = 5.0
"""The limit for each step on the connection. A node that stops waits for the thread that reads."""
LOGIN_WAIT_S = 5.0
"""How long a login waits for the keys. The other logins of its address wait behind it."""


class TokenVerifier:
    """Checks the tokens of one identity provider. If its keys cannot be read, the previous ones stay in use."""

    def __init__(self, settings: TokenSettings, clock: Clock) -> None:
        """Raises ConfigurationError for a file without usable keys. A URL is read later: its server may be down."""
        self._settings = settings
        self._clock = clock
        self._keys: Mapping[str, SigningKey] = {}
        self._reading: asyncio.Task[None] | None = None
        self._next_read_s = float("-inf")
        self._has_failed = False
        self.version = 0
        """Changes whenever the keys change."""
        if settings.jwks_url.startswith("file:"):
            self._keys = _first_keys(settings.jwks_url)

    async def verify_token(self, token: str) -> Login:
        """Return the identity that a token proves. Raises InvalidTokenError, LoginUnavailableError."""
        key_id = key_id_of(token)
        if key_id not in self._keys:
            is_done = await self._wait_for_keys(LOGIN_WAIT_S)
            if key_id not in self._keys and (self._has_failed or not is_done):
                raise LoginUnavailableError("this node cannot read the keys of the identity provider: try again later")
        return validate_token(token, self._keys, self._settings, self._clock.wall_ms())

    async def run_key_refresh(self) -> None:
        """Read the keys periodically until cancelled, so that a removed key stops working."""
        while True:
            await self._wait_for_keys(None)
            await asyncio.sleep((self._settings.backoff_ms if self._has_failed else self._settings.refresh_ms) / 1000)

    async def _wait_for_keys(self, limit_s: float | None) -> bool:
        """Read the keys unless that has just been tried: anyone can send tokens with unknown key ids.

        Returns False if the read goes on after the limit.
        """
        if self._reading is None:
            if self._clock.now_s() < self._next_read_s:
                return True
            # No task group: the read outlives a login that gives up. It ends by its own timeout.
            self._reading = asyncio.create_task(self._read_keys())  # noqa: TID251
        done, _ = await wait_for_futures([self._reading], timeout_s=limit_s)
        for reading in done:
            reading.result()
        return bool(done)

    async def _read_keys(self) -> None:
        try:
            async with asyncio.timeout(FETCH_TIMEOUT_S):
                keys = await asyncio.to_thread(read_key_set, self._settings.jwks_url)
        except (OSError, ValueError, HTTPException) as error:
            if not self._has_failed:
                reason = str(error) or "no answer in time"
                url = without_url_secrets(self._settings.jwks_url)
                log.warning("token keys cannot be read", url=url, reason=reason)
            self._has_failed = True
        else:
            self._has_failed = False
            # A new version makes all connections log in again, and anyone can cause a read.
            self.version += _published(keys) != _published(self._keys)
            self._keys = keys
        finally:
            self._reading = None
            self._next_read_s = self._clock.now_s() + self._settings.backoff_ms / 1000


def _published(keys: Mapping[str, SigningKey]) -> dict[str, object]:
    return {key_id: key.as_dict() for key_id, key in keys.items()}


def _first_keys(url: str) -> Mapping[str, SigningKey]:
    try:
        keys = read_key_set(url)
    except (OSError, ValueError) as error:
        raise ConfigurationError(f"sasl.oauthbearer.jwks.endpoint.url: {url} cannot be used: {error}") from None
    if not keys:
        raise ConfigurationError(
            f"sasl.oauthbearer.jwks.endpoint.url: {url} has no usable key: add an RSA key of at least 2048 bits or a "
            "P-256 key, with a kid"
        )
    return keys


def read_key_set(url: str) -> Mapping[str, SigningKey]:
    """Return the keys at a file or https URL. This blocks. Raises OSError, ValueError, HTTPException."""
    parts = urlsplit(url)
    if parts.scheme == "file":
        with Path(unquote(parts.path)).open("rb") as file:
            document = file.read(DOCUMENT_BYTES_MAX + 1)
    else:
        document = _download(parts.netloc, f"{parts.path or '/'}?{parts.query}".removesuffix("?"))
    if len(document) > DOCUMENT_BYTES_MAX:
        raise ValueError(f"it is longer than {DOCUMENT_BYTES_MAX} bytes")
    return parse_key_set(document)


def _download(server: str, target: str) -> bytes:
    """Redirects are not followed: they could lead to a server without TLS."""
    ends_s = real_time.monotonic() + FETCH_TIMEOUT_S
    with closing(http_connection(server, SILENCE_S, client_context(), use_proxy=True)) as connection:
        connection.request("GET", target, headers={"Accept": "application/json"})
        with connection.getresponse() as response:
            if response.status != 200:
                raise ValueError(f"the server has answered with status {response.status}")
            document = b""
            while len(document) <= DOCUMENT_BYTES_MAX and (part := response.read1(DOCUMENT_BYTES_MAX)):
                document += part
                if real_time.monotonic() > ends_s:
                    raise TimeoutError
            return document
