"""A node of an embedded cluster, which can be killed and restarted."""

import asyncio
import contextvars
from collections.abc import Sequence
from typing import NamedTuple

from ottla.cluster.node.node import Node
from ottla.cluster.settings.node_config import load
from ottla.common.concurrency import wait_for_futures
from ottla.common.node_log import JOURNAL
from ottla.embedded.errors import EmbeddedError
from ottla.embedded.journal import Journal
from ottla.embedded.machine import EmbeddedPlatform
from ottla.errors import first_error
from ottla.test_cluster.pausable_loop import NODE


class Address(NamedTuple):
    """The addresses of a node, each as host:port."""

    grpc: str
    kafka: str


class EmbeddedNode:
    """Runs a node in a task. Its data outlives it."""

    def __init__(
        self, node_id: int, address: Address, settings: Sequence[str], machine: EmbeddedPlatform, journal: Journal
    ) -> None:
        """Raises ConfigurationError.

        Args:
            settings: Key=value, like `--set` of `ottla server`.
        """
        self.node_id = node_id
        self.address = address
        self.machine = machine
        self._config = load(None, {}, settings, "settings")
        self._journal = journal
        self._node: Node | None = None
        self._task: asyncio.Task[None] | None = None

    @property
    def node(self) -> Node | None:
        """The running node, or None."""
        return self._node

    def launch(self) -> None:
        """Start the node."""
        assert self._task is None, f"node {self.node_id} is already running"
        context = contextvars.copy_context()
        context.run(NODE.set, self.node_id)
        context.run(JOURNAL.set, self._journal.of(self.node_id))
        node = self._node = Node(self._config, self.machine)
        # No task group: a node that is killed or fails must not end the others. `kill` awaits the task.
        self._task = asyncio.create_task(node.run_node(), context=context)  # noqa: TID251

    async def serving(self) -> None:
        """Wait until the node serves. Raises EmbeddedError with the reason if it has failed."""
        assert self._node is not None
        assert self._task is not None
        living = self._task
        # This task only waits for the event, and is cancelled below.
        serving = asyncio.create_task(self._node.serving.wait())  # noqa: TID251
        try:
            await wait_for_futures((living, serving), until_first=True)
        finally:
            serving.cancel()
        if living.done():
            self._node = self._task = None
            raise EmbeddedError(f"node {self.node_id} could not start: {_cause(living)}")

    async def kill(self) -> None:
        """Kill the node: its connections break, and no leaderships are transferred."""
        if self._task is None:
            return
        if self.machine.disk is not None:
            self.machine.disk.kill()
        self._task.cancel()
        await self._ended()

    async def _ended(self) -> None:
        """Wait until the node has ended. Errors of its disk are expected after a kill."""
        # Another task that waits here may clear `_task` first.
        ending = self._task
        assert ending is not None
        await wait_for_futures((ending,))
        if not ending.cancelled():
            ending.exception()
        self._node = self._task = None


def _cause(task: asyncio.Task[None]) -> BaseException | str:
    if task.cancelled():
        return "it was killed"
    error = task.exception()
    return "it ended" if error is None else first_error(error)
