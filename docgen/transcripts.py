"""Generates the transcripts of docs/reference/transcripts.md: it runs three simulated nodes, and notes what they do.

The sentences of the page are written by hand. A comment such as `<!-- election from "RequestVote" -->` precedes each
code block, and names the transcript and a text in the block's first line. The block ends where the next one begins.

A transcript should change only when the protocol does. So all delays are fixed, and the lines have no times or ids.
"""

import asyncio
import random
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager
from enum import Flag, auto
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import msgspec
from structlog.testing import capture_logs

from ottla.cluster.failover.controller_client import ASK_CONTROLLER
from ottla.cluster.failover.leaderless_watch import GET_LOG_ENDS, GetLogEnds, LogEnds
from ottla.cluster.node.broker import Broker
from ottla.cluster.peers.network import AcceptedStream, Peer, PeerStream, TrafficClass
from ottla.cluster.peers.rpc import RpcMethod
from ottla.cluster.replication import frames, high_watermarks
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches
from ottla.kraft.metadata import records, replies, requests
from ottla.kraft.quorum_controller import ControllerAnswer
from ottla.kraft.raft import messages as raft
from ottla.kraft.raft.ready import Role
from ottla.records.record import BatchBuilder
from ottla.records.stream import decode_batches
from ottla.simulator.cluster import FOUNDING_S, SimCluster, until
from ottla.simulator.loop import simulate
from ottla.simulator.network import SimPeerNetwork

TARGET = Path(__file__).parents[1] / "docs/reference/transcripts.md"
BLOCK = re.compile(
    r'(?P<head><!-- (?P<name>[\w ]+) from "(?P<first>[^"]+)" -->\n\n```text\n)(?P<lines>.*?)```', re.DOTALL
)

TOPIC, REPLICAS = "orders", (2, 3, 1)
DELAY_S, SYNC_S, QUIET_S = 0.001, 0.0047, 2.0
CALLS: Mapping[str, RpcMethod[Any, Any]] = {method.name: method for method in (ASK_CONTROLLER, GET_LOG_ENDS)}

FIELDS: Mapping[type, Sequence[str]] = {
    raft.PreVote: ("term", "last_index", "last_term"),
    raft.PreVoteResponse: ("granted",),
    raft.RequestVote: ("term", "last_index", "last_term"),
    raft.RequestVoteResponse: ("granted",),
    raft.AppendEntries: ("term", "commit_index", "entries"),
    raft.AppendEntriesResponse: ("success", "index"),
    records.RegisterBroker: ("node_id", "broker_epoch"),
    records.BrokerChange: ("node_id", "fenced"),
    records.PartitionChange: ("leader", "leader_epoch", "isr", "elr", "unclean_epoch"),
    requests.RegisterBrokerRequest: ("clean_shutdown",),
    requests.BrokerHeartbeat: ("broker_epoch",),
    requests.AlterPartition: ("proposals",),
    replies.BrokerRegistered: ("broker_epoch",),
    LogEnds: ("logs",),
    requests.ReplicaLog: ("end",),
    GetLogEnds: (),
    frames.Subscribe: ("leader_epoch", "offset", "last_epoch"),
    frames.PartitionDataIn: ("batches", "high_watermark", "diverged_at", "error"),
    frames.ReplicaAck: ("flushed_offset",),
}
"""The messages and metadata records that are shown, with the fields that are shown."""


class Subject(Flag):
    """The kinds of lines. Each transcript shows some of them."""

    RAFT = auto()
    QUORUM_ROLES = auto()
    METADATA = auto()
    REPLICATION = auto()
    REPLICAS = auto()


def describe(value: Any) -> str:
    """Return a message, or one of its fields, as a transcript shows it."""
    match value:
        case raft.Entry():
            return str(value.index)
        case requests.IsrProposal():
            return f"isr={describe([member.node_id for member in value.isr])}"
        case requests.LogEnd():
            return repr(value)
        case memoryview():
            return describe([(record.value or b"").decode() for record in decode_batches(value)])
        case tuple() | list():
            return f"[{', '.join(map(describe, value))}]"
        case msgspec.Struct():
            fields = {name: getattr(value, name) for name in FIELDS[type(value)]}
            shown = [f"{name}={describe(field)}" for name, field in fields.items() if _is_set(name, field)]
            return f"{type(value).__name__.removesuffix('In')}({', '.join(shown)})"
    return str(value)


def _is_set(name: str, field: object) -> bool:
    return field is not None and (name, field) != ("error", 0)


class _FixedJitter(random.Random):
    """Draws every pause at the same place in its range. Ids remain random."""

    fraction = 0.0

    def random(self) -> float:
        return self.fraction

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        choices = range(start) if stop is None else range(start, stop, step)
        return choices[int(self.fraction * len(choices))]

    def randint(self, a: int, b: int) -> int:
        # The inherited method does not call `randrange`.
        return self.randrange(a, b + 1)


class RecordedCluster(SimCluster):
    """Three nodes whose messages and changes of state become `lines`."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, lag_time_max_ms=30_000)
        self.network.delay_s = (DELAY_S, DELAY_S)
        for node in self.nodes:
            node.disk.sync_seconds = (SYNC_S, SYNC_S)
        self.shown = Subject(0)
        self.lines: list[str] = []
        self._last_texts: dict[tuple[str, object], str] = {}
        self._committed_index = 0

    def stream(self, name: str) -> random.Random:
        """Give the node with the lower id the shorter pauses, so that it wins an election."""
        if (node := re.match(r"(?:node|disk|delays) (\d)", name)) is None:
            return super().stream(name)
        rng = _FixedJitter(f"{self.seed} {name}")
        rng.fraction = int(node[1]) * 0.3
        return rng

    def note_action(self, actor: str, text: str) -> None:
        """Add a line for something that the scenario does."""
        self.note_states()
        self.lines.append(f"{actor:8}{text}")

    def note_message(self, subject: Subject, source: int, target: int, message: object) -> None:
        """Add a line for a message that arrives now."""
        self.note_states()
        if type(message) in FIELDS:
            self._note_change(subject, f"{source} -> {target}", type(message), describe(message))

    def note_states(self) -> None:
        """Add lines for what has changed on the nodes since the last message."""
        for broker in self.brokers():
            node, quorum = f"node {broker.node_id}", broker.driver.node
            if quorum.role is Role.LEADER:
                self._note_change(Subject.QUORUM_ROLES, node, "term", f"leads the quorum in term {quorum.term}")
                self._note_commits(broker)
            for replica in broker.replicas.partitions.values():
                role = replica.role
                leader = broker.node_id if isinstance(role, LeaderState) else role.leader_id
                if leader >= 0:
                    verb = "leads" if leader == broker.node_id else f"follows node {leader}"
                    self._note_change(Subject.REPLICAS, node, "role", f"{verb} in leader epoch {role.leader_epoch}")
                self._note_change(Subject.REPLICAS, node, "synced", f"has synced up to {replica.log.flushed_offset}")
                if leader == broker.node_id:
                    self._note_change(Subject.REPLICAS, node, "committed", f"high watermark = {role.high_watermark}")

    def _note_commits(self, controller: Broker) -> None:
        quorum = controller.driver.node
        while self._committed_index < quorum.commit_index:
            self._committed_index += 1
            if Subject.METADATA in self.shown:
                entry = quorum.entry_at(self._committed_index)
                is_command = entry.kind is raft.EntryKind.COMMAND
                contents = map(describe, records.decode(entry.data)) if is_command else [entry.kind.name]
                head = f"node {controller.node_id}  commits entry {entry.index}: "
                self.lines.append(head + f"\n{'':{len(head)}}".join(contents))

    def _note_change(self, subject: Subject, actor: str, kind: object, text: str) -> None:
        """Add a line unless it repeats the actor's last one of this kind, as idle heartbeats do."""
        if self._last_texts.get((actor, kind)) != text and subject in self.shown:
            self.lines.append(f"{actor:8}{text}")
        self._last_texts[actor, kind] = text

    async def cut_power(self, *nodes: int) -> None:
        """Cut the power. Nothing that happens afterwards counts as a repetition."""
        await super().cut_power(*nodes)
        self._last_texts.clear()

    def broker(self, node_id: int) -> Broker:
        """Return the broker of a running node."""
        broker = self.node(node_id).broker
        assert broker is not None, node_id
        return broker

    async def create_topic(self) -> None:
        """Create the topic, and wait until the cluster is idle."""
        topic = requests.NewTopic(name=TOPIC, assignments=(REPLICAS,), configs={"min.insync.replicas": "2"})
        await self.broker(1).controller_client.call(requests.CreateTopics(topics=(topic,)), QUIET_S)
        await asyncio.sleep(QUIET_S)

    async def produce(self, node_id: int, value: str, timeout_s: float = QUIET_S) -> None:
        """Produce one record with acks=all, as a listener does."""
        builder, service = BatchBuilder(), self.broker(node_id).produce
        builder.append(self.wall_ms(), None, value.encode())
        self.note_action("client", f"produces {value} on node {node_id}")
        results = service.append_records(THIS_BROKER, [PartitionBatches(TOPIC, 0, builder.build())], ACKS_ALL)
        await service.wait_for_replicas(results, timeout_s)
        offset, error = results[0].base_offset, results[0].error
        self.note_action("client", f"gets offset {offset}" if error is None else "has no acknowledgement")


class _RecordedStream:
    """Passes each frame that arrives on a stream to `on_frame`."""

    def __init__(self, stream: PeerStream, on_frame: Callable[[bytes], None]) -> None:
        self.peer_id, self.send = stream.peer_id, stream.send
        self.peer_address = getattr(stream, "peer_address", "")
        self._stream, self._on_frame = stream, on_frame

    async def receive(self) -> bytes:
        frame = await self._stream.receive()
        self._on_frame(frame)
        return frame


class _RecordedNetwork(SimPeerNetwork):
    """Decodes the messages that arrive at one node, and passes them to the cluster."""

    def __init__(self, cluster: RecordedCluster, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._cluster = cluster

    async def answer(self, source: int, method: str, request: bytes, reply: asyncio.Future[bytes]) -> None:
        if method in CALLS:
            self._cluster.note_message(Subject.METADATA, source, self.node_id, CALLS[method].requests.decode(request))
        await super().answer(source, method, request, reply)

    async def call(
        self, peer: Peer, method: str, request: bytes, timeout_s: float, _traffic: TrafficClass = TrafficClass.CONTROL
    ) -> bytes:
        data = await super().call(peer, method, request, timeout_s)
        if method in CALLS:
            refusal, encoded = msgspec.msgpack.decode(data, type=tuple[Any, msgspec.Raw])
            if refusal is None:
                reply = CALLS[method].replies.decode(encoded)
                message = reply.reply if isinstance(reply, ControllerAnswer) else reply
                self._cluster.note_message(Subject.METADATA, peer.node_id, self.node_id, message)
        return data

    @asynccontextmanager
    async def open_stream(self, peer: Peer, method: str) -> AsyncIterator[PeerStream]:
        async with super().open_stream(peer, method) as stream:
            is_replication = method == "Replicate"
            yield self._recorded(stream, Subject.REPLICATION, frames.decode_leader_frame) if is_replication else stream

    async def serve_stream(self, method: str, side: AcceptedStream, connection: asyncio.Task[None]) -> None:
        if method == "Replicate":
            side = self._recorded(side, Subject.REPLICATION, _follower_messages)
        elif method == "Raft":
            side = self._recorded(side, Subject.RAFT, lambda frame: [raft.decode(frame)])
        await super().serve_stream(method, side, connection)

    def _recorded(
        self, stream: PeerStream, subject: Subject, decode: Callable[[bytes], Sequence[object]]
    ) -> _RecordedStream:
        def note_frame(frame: bytes) -> None:
            for message in decode(frame):
                self._cluster.note_message(subject, stream.peer_id, self.node_id, message)

        return _RecordedStream(stream, note_frame)


def _follower_messages(data: bytes) -> Sequence[object]:
    frame = frames.decode_follower_frame(data)
    return [*frame.subscribe, *frame.acks]


async def _election(cluster: RecordedCluster) -> None:
    cluster.shown = Subject.RAFT | Subject.QUORUM_ROLES | Subject.METADATA
    cluster.note_action("node 1", "is killed")
    await cluster.kill(1)


async def _commit(cluster: RecordedCluster) -> None:
    await cluster.create_topic()
    cluster.node(1).disk.sync_seconds = (3 * SYNC_S, 3 * SYNC_S)
    cluster.shown = ~Subject(0)
    await cluster.produce(2, "A")


async def _commit_unrecorded(cluster: RecordedCluster) -> None:
    """Commit the record A, and wait until all nodes have stored the high watermark."""
    await _commit(cluster)
    await asyncio.sleep(high_watermarks.INTERVAL_S + QUIET_S)
    cluster.node(1).disk.sync_seconds = (SYNC_S, SYNC_S)
    cluster.lines.clear()


async def _failover(cluster: RecordedCluster) -> None:
    await _commit_unrecorded(cluster)
    cluster.note_action("node 2", "is killed")
    await cluster.kill(2)
    await asyncio.sleep(QUIET_S)
    await cluster.produce(3, "B")


async def _power_cut(cluster: RecordedCluster) -> None:
    await _commit_unrecorded(cluster)
    cluster.shown = ~Subject.RAFT
    cluster.cut(2, 3)
    await cluster.produce(2, "B", timeout_s=4 * SYNC_S)
    cluster.note_action("nodes", "lose power, and start again")
    await cluster.cut_power(1, 2, 3)
    cluster.heal_all()
    cluster.start_all()
    await until(lambda: all(node.serves for node in cluster.nodes), FOUNDING_S, "all nodes")


SCENARIOS: Mapping[str, Callable[[RecordedCluster], Awaitable[None]]] = {
    "election": _election,
    "commit": _commit,
    "failover": _failover,
    "power cut": _power_cut,
}


def transcript(name: str, seed: int = 1) -> list[str]:
    """Run a scenario in a new cluster, until the cluster is idle again. Returns its lines."""

    async def run_scenario() -> list[str]:
        cluster = RecordedCluster(seed)
        with patch("ottla.simulator.cluster.SimPeerNetwork", partial(_RecordedNetwork, cluster)), capture_logs():
            await cluster.found()
            await asyncio.sleep(QUIET_S)
            await SCENARIOS[name](cluster)
            await asyncio.sleep(QUIET_S)
            lines = list(cluster.lines)
            await cluster.stop()
        return lines

    return simulate(run_scenario())


def transcripts_page() -> str:
    """Return the page with new transcripts in its code blocks."""
    page = TARGET.read_text("utf-8")
    blocks = {
        name: _split(transcript(name), [block["first"] for block in BLOCK.finditer(page) if block["name"] == name])
        for name in SCENARIOS
    }
    return BLOCK.sub(lambda block: f"{block['head']}{next(blocks[block['name']])}\n```", page)


def _split(lines: Sequence[str], firsts: Sequence[str]) -> Iterator[str]:
    """Yield all lines, in one block for each text in `firsts`."""
    assert firsts[0] in lines[0], f"{lines[0]!r} lacks {firsts[0]!r}: correct {TARGET}"
    start = 0
    for first in firsts[1:]:
        end = next((index for index in range(start + 1, len(lines)) if first in lines[index]), None)
        assert end is not None, f"no line after {lines[start]!r} has {first!r}: correct {TARGET}"
        yield "\n".join(lines[start:end])
        start = end
    yield "\n".join(lines[start:])
