"""Partitions move between apps on real nodes while a handler is running."""

import asyncio
from typing import Any

import pytest

from ottla import App, Message, Producer
from ottla.client.membership_state import MembershipState
from ottla.test_cluster.cluster import Cluster
from ottla.v1 import groups_pb2 as pb
from tests.support.timeouts import LIMIT_S


def test_a_partition_moves_while_the_handler_of_another_one_is_running(ottla_cluster: Cluster) -> None:
    topic, group = ottla_cluster.topic(partitions=2), ottla_cluster.group()
    first, second = (App(group, bootstrap=ottla_cluster.grpc) for _ in range(2))
    began, release, moved = asyncio.Event(), asyncio.Event(), list[int]()

    @first.listen(topic)
    async def hold() -> None:
        began.set()
        await release.wait()

    @second.listen(topic)
    async def note(message: Message) -> None:
        moved.append(message.partition)

    async def work() -> None:
        async with Producer(ottla_cluster.grpc) as producer, asyncio.timeout(LIMIT_S):
            await first.__aenter__()
            await producer.send_and_wait(topic, b"slow", partition=0)
            await began.wait()
            stopping = asyncio.create_task(first.stop())
            try:
                async with second:
                    await producer.send_and_wait(topic, b"quick", partition=1)
                    await ottla_cluster.until(lambda: moved, timeout=LIMIT_S)
                    assert not stopping.done()
            finally:
                release.set()
                await stopping

    asyncio.run(work())
    assert moved == [1]


def test_drain_timeout_and_a_minute_are_the_rebalance_timeout(
    ottla_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic, sent = ottla_cluster.topic(), set[int]()
    app = App(ottla_cluster.group(), bootstrap=ottla_cluster.grpc, drain_timeout="20m")
    build = MembershipState.request

    def noting(*args: Any, **kwargs: Any) -> pb.ConsumerGroupHeartbeatRequest:
        request = build(*args, **kwargs)
        sent.add(request.rebalance_timeout_ms)
        return request

    monkeypatch.setattr(MembershipState, "request", noting)

    @app.listen(topic)
    async def handle() -> None: ...

    async def work() -> None:
        async with app:
            await ottla_cluster.until(lambda: app.health().ready, timeout=LIMIT_S)

    asyncio.run(work())
    assert sent == {21 * 60_000}
