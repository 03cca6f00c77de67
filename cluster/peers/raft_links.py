"""Sends Raft's messages to peers, and detects when a peer's process has died.

A link is a stream to another member that is kept open. When it breaks, the peer is probed at once: a refused connection
means a dead process, which is reported (`on_death`) long before any lease expires. A link that cannot be opened is
probed again after a short pause.

While a link is silent, other members relay its messages (`routes.py`). No probe reaches the peer then, so the last
relay reports a refused connection back along the route.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from math import inf

import msgspec

from ottla.cluster.peers import network as peer_network
from ottla.cluster.peers.network import Peer, PeerGoneError, PeerNetwork, PeerRefusedError, PeerStream, Probe
from ottla.cluster.peers.routes import DIRECT, OnwardRoute, Route
from ottla.common.backoff import Backoff
from ottla.common.callbacks import Callbacks
from ottla.common.concurrency import run_until_first_ends, wait_for_event
from ottla.common.node_log import get_logger
from ottla.kraft.raft.messages import AnyMessage, decode, encode

log = get_logger("peers")

# Raft retransmits everything important, so a full outbox may drop its oldest messages.
OUTBOX_MESSAGES = 1024
PROBE_TIMEOUT_S = 0.5
VERIFY_TIMEOUT_S = 0.05
# If a peer's connection breaks during a ping, the peer counts as unreachable for this long, or until it is found dead.
DOUBT_S = 0.3
PING = "Ping"
# If a peer has to reconnect to this node, the link to the peer is reopened when it is older than this.
MIN_RENEWAL_AGE_S = 2.0
# A process that is being killed accepts connections for a few milliseconds, so the first probes follow quickly.
PAUSE_MIN_S = 0.004
PAUSE_MAX_S = 0.3
# A relay's report of a death counts for this long, which covers a failover. No probe would notice the peer's return.
REPORTED_DEATH_S = 1.0
RELAYED = b"\xc1"
"""Begins a frame to or from a relay. MessagePack never uses this byte, so no Raft message begins with it."""


class _RelayedMessage(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """An encoded Raft message for another node."""

    target: int
    route: OnwardRoute
    frame: bytes


class _DeathReport(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Tells the sender of relayed messages that their target refuses connections."""

    target: int


_relay_frames: msgspec.msgpack.Decoder[_RelayedMessage | _DeathReport] = msgspec.msgpack.Decoder(
    _RelayedMessage | _DeathReport
)


def protocol_frame() -> bytes:
    """Return the only frame that the receiver of Raft messages sends: the newest version that it reads."""
    return bytes((peer_network.PROTOCOLS[1],))


class RaftLinks:
    """Sends messages to all other members and knows which of them are reachable.

    `on_change` runs when a connection opens or breaks; `on_death` runs with a node's id each time a probe finds its
    process dead.
    """

    def __init__(
        self, network: PeerNetwork, node_id: int, rng: random.Random, find_route: Callable[[int], Route]
    ) -> None:
        self.on_change: Callbacks[()] = Callbacks()
        self.refused = asyncio.Event()
        """Set whenever a peer refuses this node. The task that waits for it clears it."""
        self.on_death: Callbacks[int] = Callbacks()
        self.on_death.add(self._report_death)
        self.find_route = find_route
        """Returns the nodes that relay messages to a node."""
        self._network = network
        self._node_id = node_id
        self._rng = rng
        self._links: dict[int, _Link] = {}
        self.sent_bytes = 0
        """Size of the Raft messages that were passed to a link."""
        self.received_bytes = 0
        self._tasks: asyncio.TaskGroup | None = None

    async def maintain_links(self) -> None:
        """Maintain the links until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            self._tasks = tasks
            for link in self._links.values():
                link.task = tasks.create_task(link.maintain_link())
            await asyncio.get_running_loop().create_future()

    def connect(self, addresses: Mapping[int, str]) -> None:
        """Set the members to keep links to. This node is ignored."""
        peers = {node_id: Peer(node_id, address) for node_id, address in addresses.items() if node_id != self._node_id}
        for node_id in set(self._links) - set(peers):
            self._links.pop(node_id).stop()
        for node_id, peer in peers.items():
            known = self._links.get(node_id)
            if known is not None and known.peer == peer:
                continue
            if known is not None:
                known.stop()
            link = _Link(peer, self._network, self._rng, self.on_death, self.on_change, self.refused)
            self._links[node_id] = link
            if self._tasks is not None:
                link.task = self._tasks.create_task(link.maintain_link())

    def send(self, message: AnyMessage) -> None:
        """Queue a message for its target; drop it if there is no link."""
        link = self._links.get(message.target)
        if link is not None:
            route = self.find_route(message.target)
            # Only a direct connection tells which versions the target reads.
            self._post(message.target, route, encode(message, peer_network.PROTOCOLS[0] if route else link.protocol))

    def received(self, peer_id: int, frame: bytes) -> AnyMessage | None:
        """Handle a frame from a peer, and return its message if it is for this node. Raises the decoder's errors."""
        self.received_bytes += len(frame)
        if not frame.startswith(RELAYED):
            return decode(frame)
        match _relay_frames.decode(frame.removeprefix(RELAYED)):
            case _RelayedMessage(target, route, message) if target in self._links and peer_id in self._links:
                self._links[target].relays_for.add(peer_id)
                self._post(target, route, message)
            case _DeathReport(target) if target in self._links and self.find_route(target)[:1] == (peer_id,):
                self._links[target].note_reported_death()
        return None

    def _report_death(self, node_id: int) -> None:
        if link := self._links.get(node_id):
            for peer_id in sorted(link.relays_for):
                self._post(peer_id, DIRECT, RELAYED + msgspec.msgpack.encode(_DeathReport(node_id)))
            link.relays_for.clear()

    def _post(self, target: int, route: Route, frame: bytes) -> None:
        if route:
            frame = RELAYED + msgspec.msgpack.encode(_RelayedMessage(target, route[1:], frame))
        link = self._links.get(route[0] if route else target)
        if link is not None:
            self.sent_bytes += len(frame)
            link.post(frame)

    def heard_from(self, node_id: int) -> None:
        """Mark a peer as alive, since it has called this node."""
        link = self._links.get(node_id)
        if link is not None and link.dead:
            link.revive()

    def dialled_by(self, node_id: int) -> None:
        """Reopen the link to a peer that has reconnected to this node. The peer lost its connections, and this node's
        may be broken too. After a network partition, an idle link would show that only when the first vote sent on it
        is lost.
        """
        link = self._links.get(node_id)
        if link is not None:
            link.renew()

    @property
    def refusals(self) -> dict[int, str]:
        """Return the peers that refused the last connection attempt, with their reasons."""
        return {node_id: link.refusal for node_id, link in self._links.items() if link.refusal is not None}

    @property
    def refusing(self) -> list[Peer]:
        """Return the peers that refuse this node, with their addresses."""
        return [link.peer for link in self._links.values() if link.refusal is not None]

    @property
    def broken(self) -> frozenset[int]:
        """Return the peers without a connection."""
        return frozenset(node_id for node_id, link in self._links.items() if link.broken)

    @property
    def connected(self) -> frozenset[int]:
        """Return the peers to which a stream is open."""
        return frozenset(node_id for node_id, link in self._links.items() if link.open)

    async def verify(self, node_ids: Iterable[int]) -> None:
        """Ping these peers. This is used when a client may have noticed a dead node before this node did. Concurrent
        calls share one ping per peer.
        """
        links = [link for node_id in node_ids if (link := self._links.get(node_id)) is not None]
        async with asyncio.TaskGroup() as tasks:
            for link in links:
                tasks.create_task(link.verify())

    @property
    def dead(self) -> frozenset[int]:
        """Return the peers that the last probe found dead, or that a relay has just reported dead."""
        return frozenset(node_id for node_id, link in self._links.items() if link.dead)


class _Link:
    def __init__(
        self,
        peer: Peer,
        network: PeerNetwork,
        rng: random.Random,
        on_death: Callbacks[int],
        on_change: Callbacks[()],
        refused: asyncio.Event,
    ) -> None:
        self.peer = peer
        self._dead_until_s: float | None = None
        self.open = False
        self.relays_for: set[int] = set()
        """The nodes whose messages to the peer this node has relayed."""
        self.protocol = peer_network.PROTOCOLS[0]
        """The version of the messages to send. Each connection begins with the oldest, until the peer names its own."""
        self._verified_s = -1.0
        self._doubted_s = -DOUBT_S
        self._ping_done: asyncio.Event | None = None
        self._on_change = on_change
        self._refused = refused
        self.refusal: str | None = None
        self._logged_refusal: str | None = None
        self.task: asyncio.Task[None] | None = None
        self._network = network
        self._rng = rng
        self._on_death = on_death
        self._outbox: deque[bytes] = deque(maxlen=OUTBOX_MESSAGES)
        self._wake = asyncio.Event()
        self._revived = asyncio.Event()
        self._opened_s = 0.0
        self._renewal = asyncio.Event()

    @property
    def dead(self) -> bool:
        """Whether the peer's process is gone, as far as this node knows."""
        return self._dead_until_s is not None and asyncio.get_running_loop().time() < self._dead_until_s

    @property
    def broken(self) -> bool:
        """Whether there is no connection, as far as this node knows."""
        doubted = asyncio.get_running_loop().time() - self._doubted_s < DOUBT_S
        return self.dead or not self.open or doubted

    def post(self, frame: bytes) -> None:
        self._outbox.append(frame)
        self._wake.set()

    def stop(self) -> None:
        if self.task is not None:
            self.task.cancel()

    def revive(self) -> None:
        self._dead_until_s = None
        self._revived.set()

    def renew(self) -> None:
        if self.open and asyncio.get_running_loop().time() - self._opened_s > MIN_RENEWAL_AGE_S:
            self._renewal.set()

    async def maintain_link(self) -> None:
        backoff = Backoff(PAUSE_MIN_S, PAUSE_MAX_S, growth=1.5, rng=self._rng)
        loop = asyncio.get_running_loop()
        while True:
            probe = await self._network.probe(self.peer, PROBE_TIMEOUT_S)
            log.debug("probed", peer=self.peer.node_id, found=probe.value)
            if probe is Probe.ALIVE:
                self._dead_until_s = None
                began = loop.time()
                found_gone = await self._run_stream()
                if found_gone or loop.time() - began > 1.0:
                    backoff.reset()
                    continue
            elif probe is Probe.DEAD:
                self._mark_dead()
            if await self._wait_to_reconnect(backoff.next_s()):
                backoff.reset()
                backoff.grow()

    async def verify(self) -> None:
        """Ping a peer that is believed to be alive.

        The kernel closes the sockets of a killed process one after the other: the process may still accept connections,
        but it no longer answers, and the established connection breaks a moment later.
        """
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        while self._ping_done is not None:
            # Clients notice a dead node at the same time: the second caller must wait for the result, too.
            await self._ping_done.wait()
        if self.broken or self._verified_s > began_s:
            # Only an answer that came after this call began counts: the peer may have died since an earlier one.
            return
        ping_done = self._ping_done = asyncio.Event()
        try:
            await self._ping()
            self._verified_s = loop.time()
        finally:
            self._ping_done = None
            ping_done.set()

    async def _ping(self) -> None:
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        try:
            await self._network.call(self.peer, PING, b"", VERIFY_TIMEOUT_S)
        except PeerRefusedError:
            return
        except PeerGoneError:
            broke = loop.time() - began_s < 0.9 * VERIFY_TIMEOUT_S
            if await self._network.probe(self.peer, VERIFY_TIMEOUT_S) is Probe.DEAD:
                self._mark_dead()
            elif broke:
                self._doubted_s = loop.time()
            self._on_change.run()

    def note_reported_death(self) -> None:
        self._mark_dead(asyncio.get_running_loop().time() + REPORTED_DEATH_S)

    def _mark_dead(self, until_s: float = inf) -> None:
        if not self.dead:
            # Nodes that start together may not reach each other at first. That needs no action.
            level, event = (30, "peer is gone") if self._opened_s else (20, "peer has not started yet")
            log.log(level, event, peer=self.peer.node_id, address=self.peer.address)
        self._dead_until_s = until_s
        self._outbox.clear()
        self._on_death.run(self.peer.node_id)

    async def _wait_to_reconnect(self, seconds: float) -> bool:
        """Wait, but stop when the peer calls this node. Returns whether it did."""
        self._revived.clear()
        return await wait_for_event(self._revived, seconds)

    async def _run_stream(self) -> bool:
        """Open a stream and send on it until it breaks. Returns whether to reconnect at once: the peer was found dead
        before the stream opened, or has reconnected to this node.
        """
        opened = asyncio.Event()
        try:
            await run_until_first_ends(self._send_messages(opened), self._until_gone(opened))
        except PeerGoneError as error:
            log.debug("link broke", peer=self.peer.node_id, reason=str(error))
        except PeerRefusedError as error:
            self.refusal = str(error)
            self._refused.set()
            if self.refusal != self._logged_refusal:
                self._logged_refusal = self.refusal
                log.error("peer refuses this node", peer=self.peer.node_id, reason=self.refusal)
        else:
            return True
        return False

    async def _send_messages(self, opened: asyncio.Event) -> None:
        """Send messages. The peer only names its version, and ends the stream."""
        async with self._network.open_stream(self.peer, "Raft") as stream:
            opened.set()
            self.refusal = None
            self._opened_s = asyncio.get_running_loop().time()
            self._renewal.clear()
            self._set_open(True)
            try:
                await run_until_first_ends(self._send(stream), self._negotiate(stream), self._renewal.wait())
            finally:
                self.protocol = peer_network.PROTOCOLS[0]
                self._set_open(False)

    async def _negotiate(self, stream: PeerStream) -> None:
        oldest, newest = peer_network.PROTOCOLS
        while True:
            self.protocol = max(oldest, min(newest, int.from_bytes((await stream.receive())[:1])))

    def _set_open(self, is_open: bool) -> None:
        self.open = is_open
        self._on_change.run()

    async def _until_gone(self, opened: asyncio.Event) -> None:
        """Probe the peer until the stream is open: a process that is being killed may accept a connection and never
        answer.
        """
        backoff = Backoff(PAUSE_MIN_S, PAUSE_MAX_S, growth=1.5)
        while not await wait_for_event(opened, backoff.next_s()):
            if await self._network.probe(self.peer, PROBE_TIMEOUT_S) is Probe.DEAD:
                return
        await asyncio.get_running_loop().create_future()

    async def _send(self, stream: PeerStream) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._outbox:
                await stream.send(self._outbox.popleft())
