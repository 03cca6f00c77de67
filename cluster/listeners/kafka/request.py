"""Processes one request, from its frame to the bytes of the response."""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple, Protocol

from ottla.cluster.event_loop.yield_budget import FREED_PER_STEP, clear_in_pieces
from ottla.cluster.listeners.kafka.idle_polls import IdlePoll
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.failed_batches import NO_CONNECTION
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import Refusal
from ottla.records.buffer import Buffer
from ottla.wire.codec import decode, encode
from ottla.wire.headers import RequestHeader, response_header
from ottla.wire.schema import KafkaMessage, Request, Response

MAX_BYTES_PER_STEP = 64 << 10
"""Longer requests may contain thousands of items and take more than ten milliseconds to decode."""


class Connection(Protocol):
    """A client's connection, as the handlers see it."""

    idle_poll: IdlePoll | None
    """The client's last poll, if that found no records."""
    is_librdkafka: bool

    @property
    def age_s(self) -> float:
        """The time since the connection was opened."""

    @property
    def gone(self) -> bool:
        """Whether the connection is closed."""

    @property
    def session_expired(self) -> bool:
        """Whether the client's login has expired since its request began."""

    def close(self) -> None:
        """Close the connection."""


class Client(NamedTuple):
    """The sender of a request, with the protocol version and the connection."""

    caller: Caller
    api_version: int
    connection: Connection | None = None
    received_ns: int = 0
    """When the request was read, from `perf_counter_ns`; 0 if that is unknown."""
    connection_id: int = NO_CONNECTION
    """Identifies the connection for `ProduceService.append_records` and the budget for responses."""


class ResponseSlot(Protocol):
    """The place of a response in a connection's order."""

    def answer(self, pieces: Sequence[Buffer]) -> None:
        """Pass the response on; it is sent after all earlier ones. Called once, without pieces if there is no response
        (acks=0).
        """
        ...

    def mute(self, seconds: float) -> None:
        """Stop reading from this client for this time, since it has exceeded its quota."""
        ...


class ClientSoftware(NamedTuple):
    """The client's name and version in ApiVersions (KIP-511); empty if it sends none."""

    name: str
    version: str


class KafkaApi(NamedTuple):
    """A request type and its handler."""

    request: type[Request]
    answer: Callable[[Client, Request], Awaitable[Response]]


def api[RequestT: Request](
    request: type[RequestT], answer: Callable[[Client, RequestT], Awaitable[Response]]
) -> tuple[int, KafkaApi]:
    """Return an entry for the table of APIs."""
    return request.API_KEY, KafkaApi(request, answer)  # type: ignore[arg-type]  # the table gives each its own request


async def read[RequestT: Request](kind: type[RequestT], header: RequestHeader, frame: memoryview) -> RequestT:
    """Decode the request in a frame. Raises WireError."""
    flexible = header.api_version >= kind.FLEXIBLE
    body = frame[header.body_at :]
    return await _run_inline_or_in_thread(len(frame), partial(decode, kind, header.api_version, flexible, body))


async def serve(entry: KafkaApi, client: Client, header: RequestHeader, frame: memoryview) -> Buffer:
    """Decode a request, handle it and encode the response. Raises WireError."""
    request = await read(entry.request, header, frame)
    response = await entry.answer(client, request)
    encoded = await _run_inline_or_in_thread(len(frame), partial(encode_response, response, header))
    if len(frame) > MAX_BYTES_PER_STEP:
        lists = [*long_lists(request), *long_lists(response)]
        del request, response
        await clear_in_pieces(*lists)
    return encoded


def long_lists(message: KafkaMessage) -> Iterator[list[Any]]:
    """Yield copies of a message's long lists, so that they can be freed in pieces after the message."""
    for name in message.__struct_fields__:
        value = getattr(message, name)
        if not isinstance(value, tuple):
            continue
        if len(value) > FREED_PER_STEP:
            yield list(value)
        else:
            for item in value:
                if isinstance(item, KafkaMessage):
                    yield from long_lists(item)


async def _run_inline_or_in_thread[T](request_bytes: int, work: Callable[[], T]) -> T:
    """Run work for a long request in a thread; its response may be long, too. Short work runs at once."""
    if request_bytes <= MAX_BYTES_PER_STEP:
        return work()
    return await run_in_cpu_thread(work)


def encode_response(response: Response, header: RequestHeader) -> Buffer:
    """Encode header and body of a response, without its length."""
    flexible = header.api_version >= response.FLEXIBLE
    head = response_header(header.api_key, header.correlation_id, flexible=flexible)
    return head + encode(response, header.api_version, flexible)


def error_fields(error: OttlaError | Refusal | None) -> dict[str, Any]:
    """Return the two fields with which most responses and their items report an error."""
    if error is None:
        return {}
    return {"error_code": error.code, "error_message": error.message if isinstance(error, Refusal) else str(error)}
