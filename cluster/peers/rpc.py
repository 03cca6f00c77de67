"""Requests between nodes. Each kind is declared once, next to its handler:

    PULL = RpcMethod("Pull", PullQuery, PullReply, TrafficClass.CLIENTS)
    ...
    self._pulls = rpc.register(PULL, handler, coordinators)
    reply = await self._pulls.call_target(query, timeout_s)

`call_target` finds the node, here the coordinator of a group, and retries until it has answered. A caller whose request
changes between attempts calls `call_target_once` from `retry_with_backoff`. `call` sends one request to a given node. A
request to the node itself calls the handler directly.

While the link to a node is broken or slow, a third node relays the requests that clients cause. Without that, a
transaction would stop if its coordinator could not reach the leader of one of its partitions. While a link is
silent, control requests are relayed, too, through several nodes if necessary (`routes.py`).
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, Protocol

import msgspec

from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff
from ottla.cluster.peers.address_book import AddressBook
from ottla.cluster.peers.network import Peer, PeerGoneError, PeerNetwork, PeerRefusedError, TrafficClass
from ottla.cluster.peers.routes import DIRECT, OnwardRoute, Route
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError, MetadataError, Refusal

ATTEMPT_S = 2.0
"""The usual timeout of one attempt: after it, another node may be the target."""


class RpcMethod[RequestT, ReplyT]:
    """Declares one kind of request."""

    def __init__(self, name: str, request: Any, reply: type[ReplyT], traffic: TrafficClass) -> None:
        """`name` must be unique. `request` is a msgspec struct, or a union of tagged structs."""
        self.name = name
        self.traffic = traffic
        self.requests: msgspec.msgpack.Decoder[RequestT] = msgspec.msgpack.Decoder(request)
        self.replies: msgspec.msgpack.Decoder[ReplyT] = msgspec.msgpack.Decoder(reply)


class RpcHandler[RequestT, ReplyT](Protocol):
    """Handles one kind of request, from other nodes and from this one."""

    async def handle_rpc(self, request: RequestT, /) -> ReplyT:
        """Return the reply. Raises OttlaError to refuse."""
        ...


class RpcTarget[RequestT](Protocol):
    """Finds the node for a request, such as the leader of a partition. It may be another one at each attempt."""

    async def find(self, request: RequestT, /) -> int:
        """Return the id of the node, or -1 if there is none. Raises OttlaError; a retriable one causes a retry.

        This may take longer than an attempt, for example to create the topic in which groups are stored.
        """
        ...

    def describe(self, request: RequestT, /) -> str:
        """Name the target in a message."""
        ...


class _RpcReply(msgspec.Struct, frozen=True, array_like=True):
    """A handler's encoded reply, or the refusal that it has raised."""

    refusal: Refusal | None
    reply: msgspec.Raw


_rpc_replies = msgspec.msgpack.Decoder(_RpcReply)


def _decode_reply[ReplyT](method: RpcMethod[Any, ReplyT], node_id: int, data: bytes) -> ReplyT:
    """Return a node's reply. Raises its refusal, and PeerGoneError for invalid data."""
    try:
        envelope = _rpc_replies.decode(data)
        if envelope.refusal is None:
            return method.replies.decode(envelope.reply)
    except msgspec.MsgspecError as error:
        raise PeerGoneError(f"node {node_id} sent an invalid reply: {error}") from error
    raise envelope.refusal.to_error()


class RelayRequest(msgspec.Struct, frozen=True, array_like=True):
    """An encoded request for another node. The reply is that node's encoded answer."""

    node_id: int
    method: str
    data: bytes
    timeout_s: Annotated[float, msgspec.Meta(le=86_400)]
    route: OnwardRoute = DIRECT
    traffic: TrafficClass = TrafficClass.CLIENTS


RELAY: RpcMethod[RelayRequest, bytes] = RpcMethod("Relay", RelayRequest, bytes, TrafficClass.CLIENTS)
"""On each hop, it is sent in the traffic class of the request that it contains."""


class PeerRpc:
    """Sends requests to other nodes by their ids, and knows the handlers of this node."""

    def __init__(
        self,
        node_id: int,
        network: PeerNetwork,
        addresses: AddressBook,
        find_route: Callable[[int, TrafficClass], Route],
    ) -> None:
        self.node_id = node_id
        self._network = network
        self._addresses = addresses
        self.endpoints: dict[str, RpcEndpoint[Any, Any]] = {}
        """The endpoint of each method, by name."""
        self.find_route = find_route
        """Returns the nodes that relay a class of requests to a node."""
        self.register(RELAY, self)

    def register[RequestT, ReplyT](
        self,
        method: RpcMethod[RequestT, ReplyT],
        handler: RpcHandler[RequestT, ReplyT],
        target: RpcTarget[RequestT] | None = None,
    ) -> RpcEndpoint[RequestT, ReplyT]:
        """Register the handler for a kind of request, and return the endpoint that sends such requests.

        Without a `target`, they can only be sent to given nodes.
        """
        assert method.name not in self.endpoints, method.name
        endpoint = self.endpoints[method.name] = RpcEndpoint(self, method, handler, target)
        return endpoint

    async def handle_rpc(self, request: RelayRequest, peer: Peer | None = None) -> bytes:
        """Send a request along its route, for this node or as a relay. Raises PeerGoneError if there is no answer.

        `peer` is the destination if the metadata does not contain it yet.
        """
        node_id, method, data, timeout_s, route, traffic = msgspec.structs.astuple(request)
        if route:
            onward = msgspec.msgpack.encode(msgspec.structs.replace(request, route=route[1:]))
            answer = await self.handle_rpc(RelayRequest(route[0], RELAY.name, onward, timeout_s, traffic=traffic))
            try:
                return _decode_reply(RELAY, route[0], answer)
            except MetadataError as error:
                raise PeerGoneError(f"node {route[0]} could not relay a request to node {node_id}: {error}") from error
        if (peer := peer or self._addresses.find(node_id)) is None:
            raise PeerGoneError("it has no leader" if node_id == -1 else f"node {node_id} has no address")
        try:
            return await self._network.call(peer, method, data, timeout_s, traffic)
        except PeerRefusedError as error:
            raise PeerGoneError(str(error)) from error


class RpcEndpoint[RequestT, ReplyT]:
    """Sends requests of one kind to any node, and serves those of other nodes."""

    def __init__(
        self,
        rpc: PeerRpc,
        method: RpcMethod[RequestT, ReplyT],
        handler: RpcHandler[RequestT, ReplyT],
        target: RpcTarget[RequestT] | None,
    ) -> None:
        self._rpc = rpc
        self._method = method
        self._handler = handler
        self._target = target

    async def call_target(self, request: RequestT, timeout_s: float, attempt_s: float = ATTEMPT_S) -> ReplyT:
        """Send a request to its target until it is answered, and return the reply. The target may receive it twice.

        Raises the handler's error if it is not retriable, and PeerGoneError after `timeout_s`.
        """
        assert self._target is not None, self._method.name
        try:
            return await retry_with_backoff(partial(self._attempt, self._target, request), timeout_s, attempt_s)
        except RetryTimeoutError as error:
            raise PeerGoneError(f"{self._target.describe(request)} has not carried out the request {error}") from None

    async def _attempt(self, target: RpcTarget[RequestT], request: RequestT, timeout_s: float) -> ReplyT:
        node_id = await target.find(request)
        async with asyncio.timeout(timeout_s):
            return await self.call(node_id, request, timeout_s)

    async def call_target_once(self, request: RequestT, timeout_s: float) -> ReplyT:
        """Send a request to its current target without retries. Raises the errors of `call` and `RpcTarget.find`."""
        assert self._target is not None, self._method.name
        return await self.call(await self._target.find(request), request, timeout_s)

    async def call(self, node: int | Peer, request: RequestT, timeout_s: float) -> ReplyT:
        """Return a node's reply. Raises the handler's error, and PeerGoneError when the node does not answer.

        `node` is an id, or a `Peer` if the metadata does not contain the node yet. `timeout_s` does not limit this
        node's own handler.
        """
        rpc, method = self._rpc, self._method
        if node == rpc.node_id:
            return await self._handler.handle_rpc(request)
        node_id, peer = (node.node_id, node) if isinstance(node, Peer) else (node, None)
        route = rpc.find_route(node_id, method.traffic)
        sent = RelayRequest(node_id, method.name, msgspec.msgpack.encode(request), timeout_s, route, method.traffic)
        return _decode_reply(method, node_id, await rpc.handle_rpc(sent, peer))

    async def call_or_none(self, node_id: int, request: RequestT, timeout_s: float) -> ReplyT | None:
        """Return a node's reply, or None if it is down, refuses, or runs a release that lacks the request."""
        try:
            return await self.call(node_id, request, timeout_s)
        except OttlaError:
            return None

    async def serve(self, data: bytes) -> bytes:
        """Handle another node's request and return the encoded reply or refusal."""
        try:
            return msgspec.msgpack.encode((None, await self._handler.handle_rpc(self._decode(data))))
        except OttlaError as error:
            return msgspec.msgpack.encode((Refusal.of(error), None))

    def _decode(self, data: bytes) -> RequestT:
        try:
            return self._method.requests.decode(data)
        except msgspec.MsgspecError as error:
            raise InvalidRequestError(
                f"this is not a {self._method.name} request ({error}); do both nodes run releases that support the "
                f"cluster's metadata level?"
            ) from error
