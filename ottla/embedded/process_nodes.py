"""Nodes in separate processes, with the interface of embedded ones: they have their own memory and real disks, and are
killed with SIGKILL.
"""

import asyncio
import random
from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import grpc.aio
import msgspec

from ottla.client.kafka.client import KafkaClient
from ottla.client.records import TopicPartition
from ottla.common.clock import real_time
from ottla.embedded.journal import Journal, LogLine, format_event
from ottla.embedded.node import Address
from ottla.embedded.nodes import QUICK
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.local.processes import ProcessState
from ottla.test_cluster.nodes import Action, ClusterState, PartitionInfo, perform_on_all
from ottla.test_cluster.outside.nodes import OutsideNodes
from ottla.v1.admin_pb2 import GetMetadataRequest, GetMetadataResponse
from ottla.v1.admin_pb2_grpc import AdminServiceStub

METADATA_TIMEOUT_S = 10.0
"""A busy machine may be slow, and without the response of the node with the newest metadata, older metadata would
count.
"""


class ProcessJournal(Journal):
    """Reads new lines from each file on request. files: the log file of each node, with one JSON object per line."""

    def __init__(self, files: dict[int, Path]) -> None:
        super().__init__()
        self._files = files
        self._read_to = dict.fromkeys(files, 0)

    def _read_new_lines(self) -> None:
        """Read new lines, and sort those of all nodes by time."""
        # The files contain wall-clock times.
        began_s = real_time.time_ns() / 1e9 - real_time.perf_counter()
        lines = []
        for node_id, file in self._files.items():
            for event in self._new_events(node_id, file):
                at_s = datetime.fromisoformat(event.pop("timestamp")).timestamp() - began_s
                level = str(event.pop("level", ""))
                lines.append(LogLine(at_s, node_id, level, format_event(event)))
        for line in sorted(lines):
            self._add_line(line)

    def _new_events(self, node_id: int, file: Path) -> list[dict[str, Any]]:
        if not file.exists():
            return []
        with file.open("rb") as opened:
            opened.seek(self._read_to[node_id])
            # The last line may be incomplete.
            lines, newline, _ = opened.read().rpartition(b"\n")
        self._read_to[node_id] += len(lines) + len(newline)
        # Lines that are not JSON come from Python or a library, before logging is configured.
        return [msgspec.json.decode(line) for line in lines.splitlines() if line.startswith(b"{")]


class ProcessNodes(OutsideNodes):
    """Implements test_cluster.nodes.Nodes. Supports kill and pause, but no other faults."""

    refusal = "nodes in separate processes support only kill and pause; omit `processes=True` for other faults"

    def __init__(self, count: int, settings: Mapping[str, str], folder: Path | None, *, secure: bool = False) -> None:
        """Raises LocalClusterError, ConfigurationError.

        Args:
            folder: None uses a temporary directory.
        """
        self._temporary = TemporaryDirectory(prefix="ottla-") if folder is None else None
        home = Path(self._temporary.name) if self._temporary is not None else folder
        assert home is not None
        if any(home.glob("node*.toml")):
            self._cluster = LocalCluster(home)
        else:
            node_settings = {**QUICK, "log.format": "json", **settings}
            port = free_base_port(count, random.Random())
            self._cluster = LocalCluster.init(home, nodes=count, base_port=port, settings=node_settings, secure=secure)
        nodes = self._cluster.nodes
        super().__init__(KafkaClient(",".join(node.kafka for node in nodes)), [node.node_id for node in nodes])
        self._paused: set[int] = set()
        self.journal = ProcessJournal({node.node_id: node.log for node in nodes})

    @property
    def addresses(self) -> list[Address]:
        """Return the addresses of all nodes by id."""
        return [Address(node.grpc, node.kafka) for node in self._cluster.nodes]

    @property
    def reachable(self) -> frozenset[int]:
        """Return the running nodes."""
        running = {node.node_id for node in self._cluster.nodes if processes.state(node) is ProcessState.RUNNING}
        # A process may take a moment to stop after SIGSTOP.
        return frozenset(running - self._paused)

    def note(self, text: str) -> None:
        """Log an injected fault."""
        self.journal.note(text)

    async def state(self) -> ClusterState:
        """Return the cluster's state, from the nodes that can respond."""
        reachable = self.reachable
        nodes = [node for node in self._cluster.nodes if node.node_id in reachable]
        responses = await asyncio.gather(*(_metadata_of(self._cluster.admin_channel(node)) for node in nodes))
        known = {
            node.node_id: response for node, response in zip(nodes, responses, strict=True) if response is not None
        }
        return newest_state(known)

    async def perform(self, action: Action, node: int) -> None:
        """Start a node, or send it SIGKILL, SIGSTOP or SIGCONT."""
        match action:
            case "kill":
                if processes.pid(self._cluster.node(node)) is not None:
                    await asyncio.to_thread(self._cluster.kill, node)
            case "start":
                if processes.pid(self._cluster.node(node)) is None:
                    self._cluster.start(node)
            case "pause":
                self._paused.add(node)
                self._cluster.pause(node)
            case "resume":
                self._cluster.resume(node)
                self._paused.discard(node)
            case _:
                self._refuse()

    async def wait_until_serving(self, nodes: Sequence[int]) -> None:
        """Wait until these nodes serve clients."""
        await self._cluster.wait_serving(nodes)

    async def close(self) -> None:
        """Stop all nodes."""
        await perform_on_all(self, "kill", self.ids)
        if self._temporary is not None:
            self._temporary.cleanup()


def newest_state(known: Mapping[int, GetMetadataResponse]) -> ClusterState:
    """Return the cluster's state from the newest metadata of several nodes.

    Args:
        known: Their answers by node id.
    """
    if not known:
        return ClusterState(-1, {})
    # Of nodes with the same offset, prefer one with a lease: others may still name the previous controller.
    newest = max(known.values(), key=lambda response: (response.metadata_offset, not response.stale))
    controller = newest.controller_id if newest.controller_id in known else -1
    partitions = {
        TopicPartition(topic.name, partition.partition): PartitionInfo(
            partition.leader_id, tuple(partition.isr), tuple(partition.replicas)
        )
        for topic in newest.topics
        for partition in topic.partitions
    }
    return ClusterState(controller, partitions, frozenset(node for node, response in known.items() if response.stale))


async def _metadata_of(channel: grpc.aio.Channel) -> GetMetadataResponse | None:
    """Return the metadata of one node, or None if it does not answer."""
    async with channel:
        try:
            return await AdminServiceStub(channel).GetMetadata(GetMetadataRequest(), timeout=METADATA_TIMEOUT_S)
        except grpc.aio.AioRpcError:
            return None
