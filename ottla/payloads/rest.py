"""The HTTP client for schema registries."""

import asyncio
import math
import ssl
from urllib.parse import unquote, urlsplit

import msgspec

from ottla.common.backoff import Backoff
from ottla.common.client_tls import accepting_ordinary_cas
from ottla.payloads.errors import SchemaRegistryError

try:
    import httpx2
except ModuleNotFoundError as error:
    error.add_note("`pip install 'ottla[schemas]'` installs the HTTP client for schema registries")
    raise


TRIES = 3
PAUSE_S = 0.2
"""The delay before the second attempt; it doubles with each further one."""
ANSWER_BYTES_MAX = 16 << 20
RETRIABLE_STATUSES = (408, 429, 500, 502, 503, 504)
"""Status codes after which a retry may succeed."""
HEADERS = {
    "Accept": "application/vnd.schemaregistry.v1+json, application/json",
    "Accept-Encoding": "identity",
    "Content-Type": "application/vnd.schemaregistry.v1+json",
}


class RefusedError(SchemaRegistryError):
    """The registry refused a request. status: the HTTP status code."""

    def __init__(self, message: str, status: int) -> None:
        super().__init__(message)
        self.status = status


class Rest:
    """Sends single requests. Connections are not reused, because a program fetches each schema once."""

    def __init__(self, url: str, auth: tuple[str, str] | None, tls: ssl.SSLContext | None, timeout_s: float) -> None:
        """Raises SchemaRegistryError for an invalid url.

        Args:
            auth: Username and password, which may also be in the url.
            timeout_s: The limit for a response, including retries.
        """
        self.url, in_url = _split_credentials(url)
        self._auth = auth or in_url
        # The library's context also finds the CAs in the key stores of macOS and Windows.
        self._tls = tls or accepting_ordinary_cas(httpx2.create_ssl_context())
        self._timeout_s = timeout_s

    async def get[T](self, path: str, response_type: type[T]) -> T:
        """Send a GET request. Raises SchemaRegistryError."""
        return await self._request("GET", path, None, response_type)

    async def post[T](self, path: str, body: msgspec.Struct, response_type: type[T]) -> T:
        """Send a POST request. Raises SchemaRegistryError."""
        return await self._request("POST", path, msgspec.json.encode(body), response_type)

    async def _request[T](self, method: str, path: str, body: bytes | None, response_type: type[T]) -> T:
        last, backoff = "no answer", Backoff(PAUSE_S, math.inf)
        try:
            async with asyncio.timeout(self._timeout_s):
                for number in range(TRIES):
                    if number:
                        await asyncio.sleep(backoff.next_s())
                    # The first attempt ends early, in case its connection hangs. The others allow for a slow link.
                    limit_s = self._timeout_s if number else self._timeout_s / TRIES
                    try:
                        return self._read(path, await self._attempt_request(method, path, body, limit_s), response_type)
                    except RefusedError as error:
                        if error.status not in RETRIABLE_STATUSES:
                            raise
                        last = str(error)
                    except httpx2.HTTPError as error:
                        last = str(error) or type(error).__name__
        except TimeoutError:
            last = f"{last} within {self._timeout_s:g} s"
        raise SchemaRegistryError(f"the schema registry at {self.url} is unavailable: {last}")

    async def _attempt_request(self, method: str, path: str, body: bytes | None, limit_s: float) -> bytes:
        async with (
            httpx2.AsyncClient(verify=self._tls, auth=self._auth, timeout=limit_s) as client,
            client.stream(method, self.url + path, content=body, headers=HEADERS) as response,
        ):
            text = bytearray()
            async for part in response.aiter_raw():
                text += part
                if len(text) > ANSWER_BYTES_MAX:
                    raise SchemaRegistryError(f"{self.url}{path} returned more than 16 MB")
        if not response.is_success:
            raise RefusedError(self._reason(path, response.status_code, text), response.status_code)
        return bytes(text)

    def _read[T](self, path: str, text: bytes, response_type: type[T]) -> T:
        try:
            return msgspec.json.decode(text, type=response_type)
        except (ValueError, RecursionError) as error:
            raise SchemaRegistryError(
                f"the response of {self.url}{path} is not that of a schema registry ({error}): is the address right?"
            ) from None

    def _reason(self, path: str, status: int, text: bytearray) -> str:
        if status in (401, 403):
            why = "check username and password"
        else:
            try:
                why = msgspec.json.decode(text, type=_ErrorResponse).message
            except ValueError, RecursionError:
                why = text[:200].decode(errors="replace")
        return f"the schema registry refused {self.url}{path} with {status}: {why}"


def _split_credentials(url: str) -> tuple[str, tuple[str, str] | None]:
    """Split a URL into an address without credentials, and the username and password."""
    try:
        parts = urlsplit(url)
    except ValueError:
        # The message of this error can quote a part of the password.
        parts = urlsplit("")
    address = parts.netloc.rpartition("@")[2]
    has_stray_login = url.count("@") > parts.netloc.count("@")
    if parts.scheme not in ("http", "https") or not address or "," in address or has_stray_login:
        raise SchemaRegistryError(
            f"{url.rpartition('@')[2]!r} is not an address of a schema registry; use one like http://localhost:8081, "
            "and percent-encode special characters in a password"
        )
    auth = None if parts.username is None else (unquote(parts.username), unquote(parts.password or ""))
    return f"{parts.scheme}://{address}{parts.path.rstrip('/')}", auth


class _ErrorResponse(msgspec.Struct):
    """An error message of the registry."""

    message: str
