"""Intercepts requests of Kafka clients at the listeners of a cluster's nodes, while any interception is active."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from ottla.cluster.listeners.kafka.idle_polls import IdlePoll, PollingClient
from ottla.cluster.listeners.kafka.request import Client, ResponseSlot, encode_response
from ottla.cluster.listeners.kafka.responders import IdlePollResponder, ProduceResponder, RequestResponder
from ottla.cluster.listeners.kafka.server import KafkaListener
from ottla.errors import ErrorCode
from ottla.records.buffer import Buffer
from ottla.test_cluster.interception import Interception
from ottla.test_cluster.refusals import FETCH_SESSION_ERRORS, refusal, request_of, without_topics
from ottla.wire.api_keys import ApiKey
from ottla.wire.codec import decode, encode
from ottla.wire.headers import RequestHeader, response_header
from ottla.wire.messages.fetch import FetchRequest, FetchResponse
from ottla.wire.messages.metadata import MetadataRequest, MetadataResponse
from ottla.wire.messages.produce import ProduceRequest
from ottla.wire.schema import Request


class Interceptions:
    """The active interceptions of one cluster, applied at the Kafka listeners of all its nodes."""

    def __init__(self) -> None:
        self._active: list[Interception] = []
        self._listeners: dict[int, tuple[KafkaListener, RequestResponder]] = {}

    def wrap_responder(self, node_id: int, listener: KafkaListener, node: RequestResponder) -> RequestResponder:
        """Return the responder that a starting node's listener should use, and remember the listener."""
        self._listeners[node_id] = (listener, node)
        return self._intercepted(node)

    def activate(self, interception: Interception) -> None:
        """Activate an interception. It takes precedence over older ones."""
        self._active.insert(0, interception)
        self._replace_dispatchers()

    def end(self, interception: Interception) -> None:
        """Deactivate an interception. Requests that it has already intercepted keep their reply."""
        self._active.remove(interception)
        self._replace_dispatchers()

    def _replace_dispatchers(self) -> None:
        for listener, node in self._listeners.values():
            listener.dispatcher = self._intercepted(node)

    def _intercepted(self, node: RequestResponder) -> RequestResponder:
        return Interceptor(node, self._active) if self._active else node


class Interceptor:
    """A RequestResponder that passes requests on to the node unless they are intercepted."""

    def __init__(self, node: RequestResponder, active: Sequence[Interception]) -> None:
        self._node = node
        self._active = active
        self.produce: ProduceResponder = _Produce(node.produce, active)
        self.idle_polls: IdlePollResponder = _AllPolls()
        self.lease_expired_s = node.lease_expired_s
        self.clients = node.clients
        self.header = node.header
        self.api_versions = node.api_versions
        self.connection_lost = node.connection_lost

    async def serve(
        self, client: Client, header: RequestHeader, frame: memoryview, mute: Callable[[float], None]
    ) -> Sequence[Buffer]:
        """Answer a request as the interception demands, or let the node answer it."""
        interception = _matching(self._active, header)
        if interception is None:
            return await self._node.serve(client, header, frame, mute)
        error = interception.reply.error
        if error is not None and header.api_key == ApiKey.METADATA:
            return await self._without_topics(interception, error, client, header, frame, mute)
        if error is not None:
            return [_refused(interception, error, header, frame)]
        interception.count += 1
        pieces = await self._node.serve(client, header, frame, mute)
        if interception.reply.delay_s:
            await asyncio.sleep(interception.reply.delay_s)
            return pieces
        _close_connection(client)
        return ()

    async def _without_topics(
        self,
        interception: Interception,
        error: ErrorCode,
        client: Client,
        header: RequestHeader,
        frame: memoryview,
        mute: Callable[[float], None],
    ) -> Sequence[Buffer]:
        """Replace the topics in a Metadata response by the error. Leave a response without topics alone."""
        request = _read(MetadataRequest, header, frame)
        request.allow_auto_topic_creation = False
        flexible = header.api_version >= request.FLEXIBLE
        request_frame = bytes(frame[: header.body_at]) + encode(request, header.api_version, flexible)
        pieces = await self._node.serve(client, header, memoryview(request_frame), mute)
        head = response_header(header.api_key, header.correlation_id, flexible=flexible)
        body = memoryview(b"".join(pieces))[len(head) :]
        metadata = decode(MetadataResponse, header.api_version, flexible, body)
        if not metadata.topics or not interception.matches(header.api_key, header.client_id):
            return pieces
        interception.count += 1
        return [encode_response(without_topics(metadata, error), header)]


class _Produce:
    """A ProduceResponder that passes requests on to the node unless they are intercepted."""

    def __init__(self, node: ProduceResponder, active: Sequence[Interception]) -> None:
        self._node = node
        self._active = active

    def handle_produce(
        self, client: Client, header: RequestHeader, frame: memoryview, slot: ResponseSlot, close: Callable[[], None]
    ) -> Coroutine[Any, Any, None] | None:
        """Begin a Produce request at the node, or refuse it as the interception demands."""
        interception = _matching(self._active, header)
        if interception is None:
            return self._node.handle_produce(client, header, frame, slot, close)
        if interception.reply.error is None:
            interception.count += 1
            held = _HeldSlot(slot, interception.reply.delay_s, client)
            return self._node.handle_produce(client, header, frame, held, close)
        refused = _refused(interception, interception.reply.error, header, frame)
        if _read(ProduceRequest, header, frame).acks:
            slot.answer([refused])
        else:
            slot.answer(())
            close()
        return None


class _HeldSlot:
    """A ResponseSlot that delays the response or drops it."""

    def __init__(self, slot: ResponseSlot, delay_s: float, client: Client) -> None:
        self.mute = slot.mute
        self._slot = slot
        self._delay_s = delay_s
        """0 drops the response and closes the client's connection."""
        self._client = client

    def answer(self, pieces: Sequence[Buffer]) -> None:
        """Send the response after the delay, or close the connection instead."""
        if self._delay_s:
            asyncio.get_running_loop().call_later(self._delay_s, self._slot.answer, pieces)
        else:
            _close_connection(self._client)
            self._slot.answer(())


class _AllPolls:
    """An IdlePollResponder that answers no poll itself, so that all polls pass through the Interceptor."""

    def wait_for_records(self, _poll: IdlePoll, _frame: memoryview, _client: PollingClient) -> None:
        """Do nothing: the poll takes the normal path."""


def _close_connection(client: Client) -> None:
    if client.connection is not None:
        client.connection.close()


def _matching(active: Sequence[Interception], header: RequestHeader) -> Interception | None:
    return next(
        (interception for interception in active if interception.matches(header.api_key, header.client_id)), None
    )


def _refused(interception: Interception, error: ErrorCode, header: RequestHeader, frame: memoryview) -> Buffer:
    request = _read(request_of(interception.api), header, frame)
    if (
        isinstance(request, FetchRequest)
        and request.session_id
        and request.session_epoch > 0
        and error not in FETCH_SESSION_ERRORS
    ):
        # Later requests of a fetch session name no partitions that could carry an error. An empty response ends the
        # session, and the client sends a full request.
        return encode_response(FetchResponse(), header)
    interception.count += 1
    return encode_response(refusal(request, header.api_version, error), header)


def _read[RequestT: Request](kind: type[RequestT], header: RequestHeader, frame: memoryview) -> RequestT:
    flexible = header.api_version >= kind.FLEXIBLE
    return decode(kind, header.api_version, flexible, frame[header.body_at :])
