"""`ottla cluster unregister`: removes a dead node from the cluster."""

import asyncio
from typing import Annotated

import typer

from ottla.cli import params, reports, runner
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.common.wording import counted

DEATH_S = 5.0
"""How long to wait until a node that has just died counts as dead. Its session lasts two seconds by default."""
POLL_S = 0.2


def unregister(
    node: Annotated[int, typer.Argument(metavar="NODE")],
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Remove a node that is permanently lost. If it returns, it registers again.

    This is refused while the node is alive, has a vote in the metadata quorum, or holds the last copy of a partition's
    records.
    """

    async def work(admin: Admin) -> int:
        await _wait_until_fenced(admin, node)
        await admin.unregister_broker(node)
        return sum(node in partition.replicas for topic in await admin.topics() for partition in topic.partitions)

    left = runner.ask_admin(bootstrap, work)
    reports.report(json, {"node_id": node, "replicas_left": left}, f"node {node} is no longer in the cluster")
    if left and not json:
        echo(
            f"{counted(left, 'replica is', 'replicas are')} still assigned to it: `ottla topics reassign --move-off "
            f"{node}` moves them, or removes those for which there is no other node",
            err=True,
        )


async def _wait_until_fenced(admin: Admin, node: int) -> None:
    """Wait until a node that has just stopped is detected as dead."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + DEATH_S
    while loop.time() < deadline_s:
        brokers = (await admin.describe_cluster()).brokers
        if not any(broker.node_id == node and not broker.fenced for broker in brokers):
            return
        await asyncio.sleep(POLL_S)
