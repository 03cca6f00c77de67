"""Reads the console's JSON API from any node that answers."""

import http.client
from typing import Self
from urllib.parse import urlsplit

import msgspec

from ottla.cli import runner
from ottla.client.admin import Admin
from ottla.client.cluster_view import addresses_and_config
from ottla.client.security.client_config import ClientConfig
from ottla.cluster.console.routes import PREFIX
from ottla.common.client_tls import client_context
from ottla.common.http_connection import http_connection
from ottla.common.wording import counted
from ottla.errors import OttlaError

RESPONSE_BYTES_MAX = 64 << 20


class ConsoleUnreachableError(OttlaError):
    """No node answers the console's requests."""


class ConsoleRefusalError(OttlaError):
    """A node has refused a request."""


class _ErrorBody(msgspec.Struct):
    error: str


class ConsoleApiClient:
    """Sends GET requests with the login of a client configuration. It blocks."""

    def __init__(self, urls: list[str], config: ClientConfig | None) -> None:
        self._urls = urls
        self._config = config

    @classmethod
    def of_cluster(cls, bootstrap: str, urls: str) -> Self:
        """Return a client for the given URLs, or else for the HTTP listeners of all nodes, with TLS if gRPC has it."""
        _, config = addresses_and_config(bootstrap)
        if urls:
            return cls([url.strip().rstrip("/") for url in urls.split(",")], config)
        scheme = "https" if config is not None and config.credentials().tls is not None else "http"
        return cls([f"{scheme}://{address}" for address in runner.ask_admin(bootstrap, _http_addresses)], config)

    @property
    def url(self) -> str:
        """The node that is asked first: the one that has answered last."""
        return self._urls[0]

    def get_json(self, path: str, timeout_s: float = 3.0) -> bytes:
        """Return the response of a path after /api/v1. Raises ConsoleUnreachableError, ConsoleRefusalError."""
        failures = []
        for url in tuple(self._urls):
            try:
                status, body = self._get(url, path, timeout_s)
            except (OSError, http.client.HTTPException) as error:
                failures.append(f"{url}: {str(error) or type(error).__name__}")
            else:
                if status == http.HTTPStatus.OK:
                    return body
                if status != http.HTTPStatus.SERVICE_UNAVAILABLE:
                    raise ConsoleRefusalError(f"{url}: {_reason(status, body)}")
                failures.append(f"{url}: {_reason(status, body)}")
            self._urls.append(self._urls.pop(0))
        raise ConsoleUnreachableError(
            f"no node responds ({'; '.join(failures)}); use --url to try other HTTP addresses"
        )

    def _get(self, url: str, path: str, timeout_s: float) -> tuple[int, bytes]:
        parts, headers = urlsplit(url), {}
        if parts.scheme not in ("http", "https"):
            raise ConsoleRefusalError(f"{url!r} is not a URL such as http://127.0.0.1:19391")
        credentials = None if self._config is None else self._config.credentials()
        # A login that is meant for TLS is never sent without it.
        if credentials is not None and (parts.scheme == "https" or credentials.tls is None):
            credentials.check_address(parts.netloc)
            headers = dict(credentials.grpc_metadata())
        context = None
        if parts.scheme == "https":
            context = (credentials and credentials.ssl_context()) or client_context()
        use_proxy = credentials is not None and credentials.uses_proxy
        connection = http_connection(parts.netloc, timeout_s, context, use_proxy=use_proxy)
        try:
            connection.request("GET", PREFIX + path, headers=headers)
            response = connection.getresponse()
            return response.status, response.read(RESPONSE_BYTES_MAX)
        finally:
            connection.close()


def _reason(status: int, body: bytes) -> str:
    try:
        reason = msgspec.json.decode(body, type=_ErrorBody).error
    except msgspec.MsgspecError:
        reason = f"HTTP status {status}"
    return f"{reason}; check console.enable and the node's release" if status == http.HTTPStatus.NOT_FOUND else reason


async def _http_addresses(admin: Admin) -> list[str]:
    brokers = (await admin.describe_cluster()).brokers
    addresses = [
        broker.http_address for broker in sorted(brokers, key=lambda broker: broker.fenced) if broker.http_address
    ]
    if not addresses:
        raise ConsoleUnreachableError(
            f"the metadata lists {counted(len(brokers), 'node')} and no HTTP listener: name a console with --url, or "
            "add HTTP://HOST:PORT to the setting `listeners`"
        )
    return addresses
