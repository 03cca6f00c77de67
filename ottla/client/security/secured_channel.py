"""gRPC channels with the TLS and the login of a `ClientConfig`.

The login is added as metadata of each call. gRPC's call credentials would start a thread for each call, and its
interceptors would put a queue in front of each stream.
"""

from collections.abc import Callable, Sequence
from typing import Any, Self
from weakref import WeakSet

import grpc
import grpc.aio

from ottla.client.security.client_config import ClientConfig
from ottla.client.security.credentials import ClientCredentials
from ottla.common.http_proxy import NO_GRPC_PROXY, is_loopback

Options = Sequence[tuple[str, Any]]
_KINDS_OF_CALLS = ("unary_unary", "unary_stream", "stream_unary", "stream_stream")


class SecuredChannel:
    """Stands in for a channel of `grpc.aio`. After a renewal of certificates, new calls use a new connection; open
    streams stay on theirs.
    """

    def __init__(self, address: str, config: ClientConfig, options: Options) -> None:
        """Raises ClientConfigError if the login must not be sent to this address."""
        self._address = address
        self._config = config
        self._options = options
        self._credentials = config.credentials()
        self._channel = _open(grpc.aio, address, self._credentials, options)
        self._replaced: WeakSet[grpc.aio.Channel] = WeakSet()
        self._is_closed = False

    def __getattr__(self, kind: str) -> Any:
        """Return `unary_unary` and its relatives, with which a stub creates its methods."""
        if kind not in _KINDS_OF_CALLS:
            return getattr(self._channel, kind)

        def method(*names: Any, **codecs: Any) -> Callable[..., Any]:
            def start_call(*request: Any, metadata: Any = (), **options: Any) -> Any:
                channel = self._current()
                call = getattr(channel, kind)(*names, **codecs)(
                    *request, metadata=(*(metadata or ()), *self._credentials.grpc_metadata()), **options
                )
                # A channel closes itself when nothing refers to it any more, which must wait for its calls.
                call.add_done_callback(lambda _: channel)
                return call

            return start_call

        return method

    def _current(self) -> Any:
        credentials = self._config.credentials()
        if credentials.tls is not self._credentials.tls and not self._is_closed:
            channel = _open(grpc.aio, self._address, credentials, self._options)
            self._replaced.add(self._channel)
            self._channel = channel
        credentials.check_address(self._address)
        self._credentials = credentials
        return self._channel

    async def close(self) -> None:
        """Close all connections."""
        self._is_closed = True
        for channel in (self._channel, *self._replaced):
            await channel.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.close()


def blocking_channel(address: str, credentials: ClientCredentials | None, options: Options) -> grpc.Channel:
    """Return a channel for threads. The caller adds `grpc_metadata` to its calls. Raises ClientConfigError."""
    channel: grpc.Channel = _open(grpc, address, credentials, options)
    return channel


def _open(api: Any, address: str, credentials: ClientCredentials | None, options: Options) -> Any:
    """Open a channel with `grpc` or `grpc.aio`."""
    if credentials is not None:
        credentials.check_address(address)
        # This also keeps a login without TLS from the proxy: it is allowed only on loopback.
        if credentials.uses_proxy and not is_loopback(address):
            options = [option for option in options if option != NO_GRPC_PROXY]
    if credentials is None or credentials.tls is None:
        return api.insecure_channel(address, options=options)
    tls = credentials.tls
    return api.secure_channel(
        address, grpc.ssl_channel_credentials(tls.trusted_pem, tls.key_pem, tls.chain_pem), options
    )
