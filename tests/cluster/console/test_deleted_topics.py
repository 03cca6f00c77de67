"""The console shows no traffic for a deleted topic."""

from pathlib import Path

import pytest

from ottla.client.producer import Producer
from tests.support.console_node import one_node


@pytest.mark.level("nightly")
async def test_a_deleted_topic_leaves_the_busiest_topics(tmp_path: Path) -> None:
    async with one_node(tmp_path) as one, Producer(one.addresses["GRPC"]) as producer:

        async def is_listed() -> bool:
            _, overview = await one.ask_api("GET", "/overview")
            return any(topic["name"] == "orders" for topic in overview["busiest_topics"])

        await one.admin.create_topic("orders", partitions=1)
        while not await is_listed():
            await producer.send_and_wait("orders", b"a")
        await one.admin.delete_topic("orders")
        # Each request waits for the node, and `one_node` limits the time.
        while await is_listed():
            pass
