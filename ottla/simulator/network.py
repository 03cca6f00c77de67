"""An in-memory network between simulated nodes, with delays, cut links and breaking connections.

Frames of one stream arrive in order. A cut link holds frames back, and a stream that is held back for too long breaks,
as with TCP (see `Links`). When a process dies, its streams break at once, unless the link to the peer is cut.
"""

import asyncio
import hashlib
import random
from collections.abc import AsyncIterator, Coroutine, Sequence
from contextlib import asynccontextmanager
from contextvars import copy_context
from math import inf
from typing import Any

from ottla.cluster.peers.host_names import Addresses, HostNames
from ottla.cluster.peers.links import Links
from ottla.cluster.peers.network import (
    AcceptedStream,
    ClusterIdSource,
    Greeting,
    Peer,
    PeerGoneError,
    PeerRefusedError,
    PeerService,
    PeerStream,
    Probe,
    TrafficClass,
    check_greeting,
)

QUEUE_FRAMES = 64
REPEAT_DELAYS_S = (0.02, 0.2, 2.0, 10.0)
SLOW_LOOKUPS_S = (0.3, 1.2, 5.0)
"""A far name server, an overloaded one, and a dead first one."""


class SimNetwork:
    """The network of one simulated cluster. `trace` is a digest of all deliveries: equal seeds give equal traces."""

    def __init__(
        self, rng: random.Random, *, delay_s: tuple[float, float] = (0.0002, 0.002), break_chance: float = 0.0
    ) -> None:
        self._rng = rng
        self.delay_s = delay_s
        self.break_chance = break_chance
        self.links = Links()
        self.listeners: dict[str, SimPeerNetwork] = {}
        self.slow_methods: dict[str, float] = {}
        """The longest extra delay of the requests of some methods, in seconds."""
        self.repeat_chances: dict[str, float] = {}
        """By method: the probability that a request arrives a second time, later."""
        self.lookup_s: dict[int, float] | None = None
        """How long the name lookups of some nodes take. With None, nodes that start make no lookups at all."""
        self._trace = hashlib.sha256()

    @property
    def trace(self) -> str:
        """Return the digest of everything so far."""
        return self._trace.hexdigest()

    def note(self, what: str) -> None:
        """Add an event to the trace."""
        self._trace.update(f"{asyncio.get_running_loop().time():.9f} {what}\n".encode())

    def extra_delay_s(self, method: str) -> float:
        """Decide how much longer than other messages a request takes."""
        return self._rng.uniform(0, self.slow_methods[method]) if method in self.slow_methods else 0.0

    def repeat_delay_s(self, method: str) -> float:
        """Decide when a request arrives again; 0 for never."""
        if method in self.repeat_chances and self._rng.random() < self.repeat_chances[method]:
            return self._rng.uniform(0, self._rng.choice(REPEAT_DELAYS_S))
        return 0.0

    async def slow_down_lookups(self, rng: random.Random, nodes: Sequence[int]) -> None:
        """Make the lookups of some nodes slow for a while, again and again, until cancelled."""
        try:
            while True:
                await asyncio.sleep(rng.uniform(0, 3))
                self.lookup_s = dict.fromkeys(rng.sample(nodes, rng.randint(1, len(nodes))), rng.choice(SLOW_LOOKUPS_S))
                await asyncio.sleep(rng.uniform(0, 15))
                self.lookup_s = {}
        finally:
            self.lookup_s = {}

    async def travel(self, source: int, target: int, size: int, opened_s: float = inf) -> None:
        """Wait as long as a frame takes to arrive. Raises PeerGoneError when the connection breaks."""
        await asyncio.sleep(self._rng.uniform(*self.delay_s))
        await self.links.pass_through(source, target, size, opened_s)
        if self._rng.random() < self.break_chance:
            raise PeerGoneError(f"the connection from {source} to {target} broke")
        self.note(f"{source}>{target} {size}")


class _Pipe:
    """One direction of a stream."""

    def __init__(self, network: SimNetwork, source: int, target: int) -> None:
        self._network = network
        self._source = source
        self._target = target
        self._sent: asyncio.Queue[bytes] = asyncio.Queue(QUEUE_FRAMES)
        self._arrived: asyncio.Queue[bytes | None] = asyncio.Queue(QUEUE_FRAMES)
        self._opened_s = asyncio.get_running_loop().time()
        self.broken = False

    async def carry(self) -> None:
        """Deliver frames until the connection breaks."""
        while True:
            frame = await self._sent.get()
            await self._network.travel(self._source, self._target, len(frame), self._opened_s)
            await self._arrived.put(frame)

    async def send(self, frame: bytes) -> None:
        if self.broken:
            raise PeerGoneError(f"the stream to node {self._target} has ended")
        await self._sent.put(frame)

    async def receive(self) -> bytes:
        frame = None if self.broken and self._arrived.empty() else await self._arrived.get()
        if frame is None:
            raise PeerGoneError(f"node {self._source} ended the stream")
        return frame

    def end(self) -> None:
        """Break the pipe, and wake a task that waits in `receive`."""
        if self.broken:
            return
        self.broken = True
        if self._arrived.full():
            self._arrived.get_nowait()
        self._arrived.put_nowait(None)
        while not self._sent.empty():
            self._sent.get_nowait()


class _StreamEnd:
    def __init__(self, peer_id: int, address: str, out: _Pipe, into: _Pipe) -> None:
        self._peer_id = peer_id
        self._address = address
        self._out = out
        self._into = into

    @property
    def peer_id(self) -> int:
        return self._peer_id

    @property
    def peer_address(self) -> str:
        return self._address

    async def send(self, frame: bytes) -> None:
        await self._out.send(frame)

    async def receive(self) -> bytes:
        return await self._into.receive()


class SimPeerNetwork:
    """The PeerNetwork of one node, for one run of its process."""

    def __init__(self, network: SimNetwork, node_id: int, address: str, cluster_id: ClusterIdSource) -> None:
        self._network = network
        self.node_id = node_id
        self._address = address
        self.cluster_id = cluster_id
        self._service: PeerService | None = None
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._context = copy_context()
        self._names = None if network.lookup_s is None else HostNames(self._resolve)
        self._called: set[Peer] = set()
        """The peers that need no lookup for a call, as if there were a connection."""
        self.dead = False

    async def _resolve(self, host: str) -> Addresses:
        await asyncio.sleep((self._network.lookup_s or {}).get(self.node_id, 0.0))
        return (host,)

    async def serve(self, service: PeerService) -> None:
        """Accept calls and streams at this node's address."""
        self._service = service
        self._network.listeners[self._address] = self

    async def call(
        self, peer: Peer, method: str, request: bytes, timeout_s: float, _traffic: TrafficClass = TrafficClass.CONTROL
    ) -> bytes:
        """Send a request and return the reply. Either may be lost, which raises PeerGoneError."""
        try:
            async with asyncio.timeout(timeout_s):
                if self._names is not None and peer not in self._called:
                    await self._names.find(peer)
                    self._called.add(peer)
                await self._network.travel(self.node_id, peer.node_id, len(request))
                if delay_s := self._network.extra_delay_s(method):
                    await asyncio.sleep(delay_s)
                listener = self._find(peer, method)
                reply: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
                listener.spawn(listener.answer(self.node_id, method, request, reply))
                if delay_s := self._network.repeat_delay_s(method):
                    listener.spawn(listener.answer_again(self.node_id, method, request, delay_s))
                answer = await reply
                await self._network.travel(peer.node_id, self.node_id, len(answer))
                return answer
        except TimeoutError:
            raise PeerGoneError(f"node {peer.node_id} did not answer in {timeout_s:g} s") from None

    @asynccontextmanager
    async def open_stream(self, peer: Peer, method: str) -> AsyncIterator[PeerStream]:
        """Open a stream. Both directions break together."""
        if self._names is not None:
            await self._names.find(peer)
        await self._network.travel(self.node_id, peer.node_id, 0)
        listener = self._find(peer, method)
        outbound = _Pipe(self._network, self.node_id, peer.node_id)
        inbound = _Pipe(self._network, peer.node_id, self.node_id)
        # A TaskGroup cannot span the `yield`. Either end cancels the task, and so does `kill`.
        connection = asyncio.create_task(_carry_both(outbound, inbound))  # noqa: TID251
        self._track_task(connection)
        serving = listener.spawn(
            listener.serve_stream(method, _StreamEnd(self.node_id, self._address, inbound, outbound), connection)
        )
        try:
            yield _StreamEnd(peer.node_id, peer.address, outbound, inbound)
        finally:
            connection.cancel()
            outbound.end()
            inbound.end()
            if serving.done() and not serving.cancelled():
                serving.exception()

    async def probe(self, peer: Peer, timeout_s: float) -> Probe:
        """Probe a peer. A dead process is reported at once; a cut link looks like a silent peer."""
        if self._names is not None:
            return await self._names.probe(peer, timeout_s, lambda _: self._knock(peer))
        try:
            async with asyncio.timeout(timeout_s):
                return await self._knock(peer)
        except TimeoutError:
            return Probe.SILENT

    async def _knock(self, peer: Peer) -> Probe:
        try:
            await self._network.travel(self.node_id, peer.node_id, 0)
            await self._network.travel(peer.node_id, self.node_id, 0)
        except PeerGoneError:
            return Probe.SILENT
        listener = self._network.listeners.get(peer.address)
        return Probe.ALIVE if listener is not None and not listener.dead else Probe.DEAD

    async def close(self) -> None:
        """Stop listening and break all streams."""
        self.kill()

    def kill(self) -> None:
        """End the process: cancel all its work for peers, and break its streams."""
        self.dead = True
        if self._names is not None:
            self._names.close()
        for task in list(self._tasks):
            task.cancel()

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start work that this node does for a peer. It runs in this node's context, so that it pauses with it."""
        assert not self.dead, "nothing would ever end this work"
        # This stands for gRPC's server, outside the node's TaskGroup. `kill` cancels it; `simulate` reports its errors.
        task = asyncio.create_task(work, context=self._context.copy())  # noqa: TID251
        self._track_task(task)
        return task

    def _track_task(self, task: asyncio.Task[None]) -> None:
        self._tasks[task] = None
        task.add_done_callback(self._forget)

    def _forget(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]

    async def answer(self, source: int, method: str, request: bytes, reply: asyncio.Future[bytes]) -> None:
        """Answer one call."""
        assert self._service is not None
        try:
            result = await self._service.call(source, method, request)
        except asyncio.CancelledError:
            if not reply.done():
                reply.set_exception(PeerGoneError(f"node {self.node_id} died"))
            raise
        if not reply.done():
            reply.set_result(result)

    async def answer_again(self, source: int, method: str, request: bytes, delay_s: float) -> None:
        """Handle a late copy of a call, as if a retry had overtaken the first attempt. Nobody gets the reply."""
        assert self._service is not None
        await asyncio.sleep(delay_s)
        await self._service.call(source, method, request)

    async def serve_stream(self, method: str, side: AcceptedStream, connection: asyncio.Task[None]) -> None:
        """Serve one stream."""
        assert self._service is not None
        try:
            await self._service.stream(method, side)
        finally:
            connection.cancel()

    def _find(self, peer: Peer, method: str) -> SimPeerNetwork:
        listener = self._network.listeners.get(peer.address)
        if listener is None or listener.dead:
            raise PeerGoneError(f"no node listens at {peer.address}")
        greeting = Greeting.of(self.node_id, peer.node_id, self.cluster_id())
        refusal = check_greeting(greeting, listener.node_id, listener.cluster_id(), method)
        if refusal is not None:
            raise PeerRefusedError(refusal)
        return listener


async def _carry_both(outbound: _Pipe, inbound: _Pipe) -> None:
    try:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(outbound.carry())
            tasks.create_task(inbound.carry())
    except* PeerGoneError:
        pass
    finally:
        outbound.end()
        inbound.end()
