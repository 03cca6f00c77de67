"""A node that a chaos test has started: `python -m ottla.chaos.targets.node_process CONFIG NODE_ID [KEY=VALUE ...]`.

Standard input is a socket: each line from the test sets the impairments of a fault, each line to it is a NodeProgress.
The node ends with it, so that it does not outlive the test. `ottla server` has no such control.
"""

import asyncio
import os
import random
import sys
from pathlib import Path
from typing import cast

import msgspec

from ottla.chaos.targets.impairments import ImpairedClock, ImpairedDisk, Impairment, Impairments
from ottla.chaos.targets.page_reclaim import blocks_read, reclaim_pages
from ottla.cluster.node.platform import HostPlatform, MountedDisk
from ottla.cluster.node.process import run_node
from ottla.cluster.peers.links import LinkedNetwork
from ottla.cluster.peers.network import PeerNetwork
from ottla.common.concurrency import run_until_first_ends

REPORT_EVERY_S = 0.1


class NodeProgress(msgspec.Struct):
    """Tells the test whether the node has joined its cluster, and the new hits of each fault."""

    has_joined: bool
    hits: dict[int, int]


class ImpairedPlatform(HostPlatform):
    """This host, with the impairments that the test asks for."""

    def __init__(self, node: int) -> None:
        super().__init__()
        self._node = node
        self._impairments = Impairments(random.Random())
        self.wall_clock = ImpairedClock(self.wall_clock, node, self._impairments)

    def mount(self, log_dir: str) -> MountedDisk:
        return cast("MountedDisk", ImpairedDisk(super().mount(log_dir), self._node, self._impairments))

    def wrap_network(self, network: PeerNetwork) -> PeerNetwork:
        return LinkedNetwork(network, self._node, self._impairments)

    async def supervise(self, serving: asyncio.Event) -> None:
        """Exchange lines with the test."""
        await run_until_first_ends(self._apply_commands(), self._report_progress(serving), self._reclaim_memory())

    async def _reclaim_memory(self) -> None:
        while True:
            before = blocks_read()
            await asyncio.sleep(REPORT_EVERY_S)
            if self._impairments.amount("reclaim", self._node):
                if blocks_read() > before:
                    self._impairments.hit("reclaim", self._node)
                # Not in a thread: a process that is short of memory waits for the reclaim, too.
                reclaim_pages()

    async def _apply_commands(self) -> None:
        lines = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
        async for line in lines:
            self._impairments.set_fault(*msgspec.json.decode(line, type=tuple[int, list[Impairment]]))
        os._exit(1)

    async def _report_progress(self, serving: asyncio.Event) -> None:
        has_joined = False
        try:
            while True:
                if self._impairments.hits or has_joined != serving.is_set():
                    has_joined = serving.is_set()
                    self._print_progress(has_joined=has_joined)
                await asyncio.sleep(REPORT_EVERY_S)
        finally:
            # A fault may end the node with its first hit.
            self._print_progress(has_joined=has_joined)

    def _print_progress(self, *, has_joined: bool) -> None:
        print(msgspec.json.encode(NodeProgress(has_joined, dict(self._impairments.hits))).decode(), flush=True)
        self._impairments.hits.clear()


if __name__ == "__main__":
    os.dup2(0, 1)
    run_node(Path(sys.argv[1]), [f"broker.rack=rack-{sys.argv[2]}", *sys.argv[3:]], ImpairedPlatform(int(sys.argv[2])))
