"""A bug in a part of the console that runs in the node's own tasks and callbacks must not end the node."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NoReturn

import pytest

from ottla.client.producer import Producer
from ottla.cluster.console.events.cluster_event import ClusterEvent, EventPartition
from ottla.cluster.console.events.metadata_events import MetadataEvents
from ottla.cluster.console.events.takeovers import TakeoverWatches
from ottla.cluster.console.history.sampler import NodeSampler
from ottla.cluster.console.history.state_reporter import StateReporter
from tests.support.console_node import one_node


@pytest.mark.parametrize(
    ("part", "method"), [(NodeSampler, "take_samples"), (MetadataEvents, "events_of"), (StateReporter, "report_state")]
)
async def test_a_node_serves_after_a_failure(
    part: type, method: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_failed = asyncio.Event()

    def fail(*_: object) -> NoReturn:
        has_failed.set()
        raise KeyError("a bug")

    monkeypatch.setattr(part, method, fail)
    async with one_node(tmp_path) as one, Producer(one.addresses["GRPC"]) as producer:
        await one.admin.create_topic("orders", partitions=1)
        assert (await one.ask_api("GET", "/topics"))[0] == 200
        await has_failed.wait()
        assert (await producer.send_and_wait("orders", b"a")).offset == 0


@pytest.mark.parametrize("kind", ["first_append", "first_ack"])
def test_a_partition_serves_after_its_takeover_watch_has_failed(kind: str, tmp_path: Path) -> None:
    seen: list[str] = []

    def add_event(event: ClusterEvent) -> None:
        seen.append(event.kind)
        if event.kind == kind:
            raise KeyError("a bug")

    async def scenario() -> None:
        async with one_node(tmp_path) as one, Producer(one.addresses["GRPC"]) as producer:
            await one.admin.create_topic("orders", partitions=1)
            await producer.send_and_wait("orders", b"a")
            broker = one.node.broker
            ((identity, partition),) = [it for it in broker.replicas.partitions.items() if it[1].topic == "orders"]
            buffer: Any = SimpleNamespace(add_event=add_event)
            moved = [(identity.topic_id, EventPartition("orders", 0, 1, partition.leader_epoch))]
            TakeoverWatches(broker.replicas, buffer, broker.clock).watch_partitions(2, moved, broker.clock.wall_ms())
            assert [(await producer.send_and_wait("orders", b"b")).offset for _ in range(2)] == [1, 2]
            assert seen.count(kind) == 1

    asyncio.run(scenario())
