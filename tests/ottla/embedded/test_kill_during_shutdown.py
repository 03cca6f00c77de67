"""A node that is killed while it already shuts down releases its ports and its folder."""

import asyncio
from pathlib import Path

import pytest

from ottla.embedded.nodes import EmbeddedNodes
from ottla.simulator.cluster import until
from ottla.test_cluster.pausable_loop import PausableLoop
from tests.support.timeouts import LIMIT_S


def lifecycles() -> list[asyncio.Task[None]]:
    return [each for each in asyncio.all_tasks() if "Lifecycle.run_broker" in repr(each.get_coro())]


@pytest.mark.parametrize("in_folder", [False, True])
def test_a_node_restarts_after_kills_at_every_step_of_its_shutdown(tmp_path: Path, in_folder: bool) -> None:
    """A killed node can fail at its disk first, and then gets the cancellation while it closes its listeners."""

    async def run() -> None:
        nodes = EmbeddedNodes(3, {}, tmp_path if in_folder else None)
        try:
            await nodes.start(1)
            await until(lambda: bool(lifecycles()), LIMIT_S, "node 1 to run")
            [lifecycle] = lifecycles()
            await nodes.start(2, 3)
            async with asyncio.TaskGroup() as kills:
                while 1 in nodes.reachable:
                    kills.create_task(nodes.perform("kill", 1))
                    await asyncio.sleep(0)
                    lifecycle.cancel()
            await nodes.start(1)
        finally:
            await nodes.close()

    with asyncio.Runner(loop_factory=PausableLoop) as runner:
        runner.run(run())
