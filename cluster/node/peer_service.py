"""Answers requests from other nodes."""

import msgspec

from ottla.cluster.node.broker import Broker
from ottla.cluster.peers.network import INTRODUCE, AcceptedStream, PeerGoneError, PeerStream
from ottla.cluster.peers.raft_links import PING, protocol_frame
from ottla.common.formats import UnknownFormatError
from ottla.common.node_log import get_logger
from ottla.kraft.metadata.errors import InvalidRequestError

log = get_logger("peers")


class BrokerPeerService:
    """Dispatches requests and streams of other nodes. Malformed data ends only the stream or call that sent it."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker

    async def call(self, source: int, method: str, request: bytes) -> bytes:
        """Answer a request to one of the broker's parts, a ping, or a request for this node's introduction."""
        if method == INTRODUCE:
            return msgspec.msgpack.encode(self._broker.joiner.introduction())
        self._broker.links.heard_from(source)
        if method == PING:
            return self._broker.router.answer_ping(request)
        endpoint = self._broker.rpc.endpoints.get(method)
        if endpoint is None:
            raise InvalidRequestError(f"node {source} called {method}, which this release does not know")
        return await endpoint.serve(request)

    async def stream(self, method: str, stream: AcceptedStream) -> None:
        """Serve a stream of Raft messages or of partitions that a follower replicates."""
        self._broker.links.heard_from(stream.peer_id)
        try:
            if method == "Raft":
                self._broker.links.dialled_by(stream.peer_id)
                self._broker.joiner.dialled_from(stream.peer_id, stream.peer_address)
                await self._raft(stream)
            elif method == "Replicate":
                await self._broker.replicas.serve_follower(stream)
            else:
                raise InvalidRequestError(f"node {stream.peer_id} opened {method}, which this release does not know")
        except PeerGoneError as error:
            log.debug("peer left", peer=stream.peer_id, stream=method, reason=str(error))
        except UnknownFormatError as error:
            log.error("peer sent an unknown format", peer=stream.peer_id, stream=method, error=str(error))
        except msgspec.MsgspecError as error:
            log.warning("peer sent malformed data", peer=stream.peer_id, stream=method, error=str(error))

    async def _raft(self, stream: PeerStream) -> None:
        await stream.send(protocol_frame())
        while True:
            if (message := self._broker.links.received(stream.peer_id, await stream.receive())) is not None:
                self._broker.driver.receive(message)
