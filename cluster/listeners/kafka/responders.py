"""The interfaces that a connection uses to answer requests. `ApiDispatcher` implements them."""

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Protocol

from ottla.cluster.client_traffic import ClientTraffic
from ottla.cluster.listeners.kafka.idle_polls import IdlePoll, IdlePollWait, PollingClient
from ottla.cluster.listeners.kafka.request import Client, ClientSoftware, Connection, ResponseSlot
from ottla.records.buffer import Buffer
from ottla.wire.headers import RequestHeader


class ProduceResponder(Protocol):
    """Answers Produce requests."""

    def handle_produce(
        self, client: Client, header: RequestHeader, frame: memoryview, slot: ResponseSlot, close: Callable[[], None]
    ) -> Coroutine[Any, Any, None] | None:
        """Append the records and answer through `slot` later."""
        ...


class IdlePollResponder(Protocol):
    """Answers repeated polls without new records."""

    def wait_for_records(self, poll: IdlePoll, frame: memoryview, client: PollingClient) -> IdlePollWait | None:
        """Wait for new records; None if the poll must be processed as a normal Fetch."""
        ...


class RequestResponder(Protocol):
    """Answers all requests of clients."""

    @property
    def produce(self) -> ProduceResponder:
        """The handler of Produce."""
        ...

    @property
    def idle_polls(self) -> IdlePollResponder:
        """The handler of polls whose last result was empty."""
        ...

    @property
    def clients(self) -> ClientTraffic:
        """The node's counts by client."""
        ...

    @property
    def lease_expired_s(self) -> Callable[[], float]:
        """Returns how long this node has had no lease; 0 until the lease has ended for good."""
        ...

    def header(self, frame: memoryview) -> RequestHeader:
        """Decode a request's header. Raises WireError."""
        ...

    async def serve(
        self, client: Client, header: RequestHeader, frame: memoryview, mute: Callable[[float], None]
    ) -> Sequence[Buffer]:
        """Answer any request but Produce and ApiVersions, in pieces. Raises WireError."""
        ...

    def api_versions(self, header: RequestHeader, frame: memoryview) -> tuple[Sequence[Buffer], ClientSoftware]:
        """Return the response to ApiVersions, and the client's software name and version. Raises WireError."""
        ...

    def connection_lost(self, connection: Connection) -> None:
        """Handle a closed connection."""
        ...
