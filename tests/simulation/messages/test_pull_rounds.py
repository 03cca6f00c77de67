"""What Pull and Acknowledge cost when each call has one record."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import AsyncMock

import pytest

from ottla.cluster.listeners.grpc.handlers.messaging.pull import GrpcPull
from ottla.cluster.messaging.consumers import offset_committer
from ottla.cluster.messaging.consumers.group_coordinator_client import GroupCoordinatorClient
from ottla.cluster.peers.raft_links import RaftLinks
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.simulator.loop import simulate
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.support.callers import ANYBODY
from tests.support.listeners import publish_handler, pull_handler
from tests.support.small_cluster import small_cluster

TOPIC, CALLERS = "rounds", 63


@asynccontextmanager
async def listeners_with_backlog() -> AsyncIterator[list[GrpcPull]]:
    """Yield a listener for each node. The group has claimed its partition."""
    cluster = await small_cluster(1)
    brokers = cluster.brokers()
    await brokers[0].admin.change(ANYBODY, CreateTopics(topics=(NewTopic(name=TOPIC, partitions=1),)), 5.0)
    publisher = publish_handler(brokers[0])
    records = [log_pb2.Record(value_text="v")] * (4 * CALLERS)
    await publisher.publish(ANYBODY, pb.PublishRequest(topic=TOPIC, records=records), 5.0)
    listeners = [pull_handler(broker) for broker in brokers]
    await pull(listeners[0])
    yield listeners
    await cluster.stop()


async def pull(listener: GrpcPull) -> str:
    (record,) = (await listener.pull(ANYBODY, pb.PullRequest(group="g", topics=[TOPIC], max_records=1), None)).records
    return record.ack_id


async def acknowledge(listener: GrpcPull, ack_id: str) -> None:
    assert not (await listener.acknowledge(ANYBODY, pb.AcknowledgeRequest(group="g", ack=[ack_id]), None)).ack_lost


def test_acknowledgements_share_a_commit(monkeypatch: pytest.MonkeyPatch) -> None:
    commit, commits = GroupCoordinatorClient.commit, []

    async def slow_commit(*arguments: Any) -> object:
        commits.append(arguments)
        await asyncio.sleep(1)
        return await commit(*arguments)

    async def run() -> None:
        async with listeners_with_backlog() as listeners:
            monkeypatch.setattr(GroupCoordinatorClient, "commit", slow_commit)
            # After the pause for streams, no further commit would follow before the calls time out.
            monkeypatch.setattr(offset_committer, "PAUSE_FACTOR", 3600)
            monkeypatch.setattr(offset_committer, "PAUSE_MAX_S", 3600)
            ack_ids = [await pull(listeners[0]) for _ in range(CALLERS)]
            async with asyncio.timeout(10):
                await asyncio.gather(*map(acknowledge, listeners * CALLERS, ack_ids, strict=False))
            # The first one starts a commit at once, and the others share the next.
            assert len(commits) == 2

    simulate(run())


@pytest.mark.virtual_time
async def test_a_node_sends_no_ping_before_its_request_to_the_coordinator(monkeypatch: pytest.MonkeyPatch) -> None:
    async with listeners_with_backlog() as listeners:
        monkeypatch.setattr(RaftLinks, "verify", ping := AsyncMock())
        for listener in listeners:
            await acknowledge(listener, await pull(listener))
        assert ping.call_count == 0
