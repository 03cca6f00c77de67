"""Decodes requests, but refuses those with too many items without decoding them.

gRPC decodes on the event loop: 32 MiB of empty records would block it for seconds and take gigabytes.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import grpc
import grpc.aio
from google.protobuf.message import DecodeError, Message

from ottla.cluster.listeners.grpc.errors import abort
from ottla.cluster.listeners.grpc.limits.item_limits import check_proto
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError

CHECKED_BYTES = 256 << 10
"""Shorter requests are not checked: they cannot contain many more items than allowed."""


class UnreadRequest(NamedTuple):
    """A request that was refused without decoding."""

    refusal: OttlaError


class RequestReader:
    """Decodes requests of one type."""

    def __init__(self, kind: type[Message]) -> None:
        self._kind = kind
        self._read = kind.FromString

    def __call__(self, data: bytes) -> Message | UnreadRequest:
        """Decode a request for gRPC, or return an UnreadRequest."""
        if len(data) > CHECKED_BYTES:
            try:
                check_proto(data, self._kind)
            except OttlaError as error:
                return UnreadRequest(error)
        try:
            return self._read(data)
        except DecodeError:
            name = self._kind.DESCRIPTOR.full_name
            return UnreadRequest(InvalidRequestError(f"the request is not a valid {name}: check the client's stubs"))


class ValidatingServer:
    """Registers services on a server, with `RequestReader` as the decoder of their requests.

    It registers generic handlers only: for every call, grpc.aio's server waits for all registered methods at once, and
    a node has dozens.
    """

    def __init__(self, server: grpc.aio.Server) -> None:
        self._server = server

    def add_generic_rpc_handlers(self, _handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        """Do nothing: generated code also passes the same handlers to `add_registered_method_handlers`."""

    def add_registered_method_handlers(self, service: str, handlers: Mapping[str, Any]) -> None:
        """Register a service's handlers, as generic ones, with checked decoding."""
        validating_handlers: Any = {
            name: handler._replace(request_deserializer=RequestReader(handler.request_deserializer.__self__))
            for name, handler in handlers.items()
        }
        self._server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, validating_handlers),))


class ValidatingContext:
    """A stream's context that ends the stream at a refused request. The call then fails with the reason."""

    def __init__(self, context: Any) -> None:
        self._context = context
        self.write = context.write
        self.refusal: OttlaError | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)

    async def read(self) -> object:
        """Return the next request, or the end of the stream if the request was refused."""
        message: object = await self._context.read()
        if isinstance(message, UnreadRequest):
            self.refusal = message.refusal
            return grpc.aio.EOF
        return message

    async def abort_if_refused(self) -> None:
        """End the call with the reason if a request was refused."""
        if self.refusal is not None:
            await abort(self._context, self.refusal)
