"""Injects a fault for the duration of a block: `with cluster.kill(1):` or `async with cluster.kill(1):`."""

import warnings

from ottla.test_cluster.faults import Fault
from ottla.test_cluster.loop_thread import LoopThread
from ottla.test_cluster.nodes import Nodes


class ActiveFault[F: Fault]:
    """Keeps a fault active while a block runs.

    The fault has taken effect when the block begins, and the cluster has recovered when the block has ended. In a
    coroutine use `async with`: a plain `with` blocks the program's own event loop.
    """

    def __init__(self, thread: LoopThread, nodes: Nodes, fault: F, what: str) -> None:
        self._thread = thread
        self._nodes = nodes
        self._fault = fault
        self._what = what
        """Describes the fault in the log of the nodes."""
        self._begun = False

    def __del__(self) -> None:
        """Warn when the fault was never started: a test without its fault would pass and prove nothing."""
        if not self._begun:
            warnings.warn(
                f"this fault has not happened: {self._what}; write `with` before it, and run the test in the block",
                RuntimeWarning,
                stacklevel=2,
            )

    def __enter__(self) -> F:
        self._begun = True
        self._thread.run(self._begin())
        return self._fault

    def __exit__(self, *_: object) -> None:
        self._thread.run(self._end())

    async def __aenter__(self) -> F:
        self._begun = True
        await self._thread.run_beside(self._begin())
        return self._fault

    async def __aexit__(self, *_: object) -> None:
        await self._thread.run_beside(self._end())

    async def _begin(self) -> None:
        """Start the fault. If it does not take effect, heal it and raise."""
        self._nodes.note(self._what)
        try:
            await self._fault.inject()
        except BaseException:
            await self._fault.end()
            raise

    async def _end(self) -> None:
        self._nodes.note(f"end of fault: {self._what}")
        await self._fault.end()
