"""A bug in a part of the console that runs in the node's own tasks and callbacks must not end the node."""

import asyncio
from pathlib import Path
from typing import NoReturn

import pytest

from ottla.client.producer import Producer
from ottla.cluster.console.events.metadata_events import MetadataEvents
from ottla.cluster.console.history.sampler import NodeSampler
from ottla.cluster.console.history.state_reporter import StateReporter
from tests.cluster.console.events.test_one_node import one_node


@pytest.mark.parametrize(
    ("part", "method"), [(NodeSampler, "take_samples"), (MetadataEvents, "events_of"), (StateReporter, "report_state")]
)
def test_a_node_serves_after_a_failure(
    part: type, method: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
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

    asyncio.run(scenario())
