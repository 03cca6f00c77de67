"""Nodes and apps of 0.6.0 would ignore the controls of a queue, so those are refused while they take part."""

import asyncio
import subprocess
import sys

import pytest

from ottla import Admin, BrokerError, Producer
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL
from ottla.v1 import messaging_pb2 as pb
from tests.integration.operations.commands import ottla as command
from tests.integration.upgrade.test_upgrade import CURRENT, MixedNodes, nodes
from tests.support.releases import Program, old
from tests.support.timeouts import LIMIT_S

__all__ = ["nodes", "old"]

pytestmark = pytest.mark.level("nightly")

APP = """
import sys
import ottla

app = ottla.App("mailer", bootstrap=sys.argv[1])

@app.listen("emails")
async def send(body: bytes) -> None:
    print(body.decode(), flush=True)

app.run()
"""


@pytest.mark.parametrize("old", ["0.6.0"], indirect=True)
async def test_controls_wait_for_the_nodes_and_the_apps_of_the_previous_release(
    old: Program, nodes: MixedNodes
) -> None:
    cluster = nodes.cluster
    for node_id in (1, 2, 3):
        nodes.start(node_id, old)
    await asyncio.to_thread(nodes.wait_until_healthy)
    async with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
        await admin.create_topic("emails", partitions=1)
        await producer.send_and_wait("emails", b"stored by 0.6.0", delay="1d")
        await producer.send_and_wait("emails", b"first")
        with pytest.raises(BrokerError, match="does not support this call"):
            await admin.schedule("emails", "n", b"", delay="1d")

    words = [sys.executable, "-c", APP, cluster.bootstrap]
    app = await asyncio.create_subprocess_exec(*words, env=old, cwd=cluster.node(1).folder, stdout=subprocess.PIPE)
    try:
        async with asyncio.timeout(LIMIT_S):
            assert await app.stdout.readline() == b"first\n"
        await asyncio.to_thread(nodes.replace, 1, CURRENT)
        async with Admin(cluster.node(1).grpc) as admin:
            for call in (
                admin.schedule("emails", "n", b"", delay="1d"),
                admin.cancel_scheduled("emails", all_=True),
                admin.pause_group("mailer"),
                admin.plan_purge("mailer"),
                admin.limit_group("mailer", max_in_progress=1),
            ):
                with pytest.raises(BrokerError, match=r"needs metadata level 9|does not support this call"):
                    await call

        for node_id in (2, 3):
            await asyncio.to_thread(nodes.replace, node_id, CURRENT)
        await asyncio.to_thread(command, cluster, f"cluster raise-level {LATEST_METADATA_LEVEL}")
        async with Admin(cluster.bootstrap) as admin:
            (member,) = (await admin.describe_group("mailer")).members
            for call in (admin.pause_group("mailer"), admin.plan_purge("mailer")):
                with pytest.raises(BrokerError, match=member.member_id):
                    await call
            (waiting,) = (await admin.list_scheduled("emails")).records
            assert waiting.record.value == b"stored by 0.6.0"
            assert (await admin.cancel_scheduled("emails", id_=waiting.id)).outcome == pb.SCHEDULED_OUTCOME_CANCELLED
            await admin.schedule("emails", "n", b"scheduled")
        async with asyncio.timeout(LIMIT_S):
            assert await app.stdout.readline() == b"scheduled\n"
    finally:
        app.kill()
        await app.wait()
