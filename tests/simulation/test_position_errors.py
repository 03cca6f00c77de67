"""An error about a consumer's position belongs to that position."""

import asyncio

import pytest

from ottla.client.consumer import Consumer
from ottla.client.errors import BrokerError
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.object_storage.backed_up import LIMIT_S, backed_up_cluster

pytestmark = pytest.mark.virtual_time


@pytest.mark.parametrize("change", ["seek", "assign"])
@pytest.mark.parametrize("moved", [0, 1])
async def test_an_error_ends_with_its_position_and_hides_no_other(change: str, moved: int) -> None:
    """A program that answers an outdated error with a seek would skip records."""
    partitions = [(TOPIC, 0), (TOPIC, 1)]
    async with backed_up_cluster(url="") as cluster:
        await cluster.create({}, partitions=2)
        await cluster.fill(range(2), number=moved)
        async with Consumer(connect_clients(cluster), auto_offset_reset="error") as consumer:
            consumer.assign(partitions, start=99)
            await asyncio.sleep(5)
            if change == "seek":
                consumer.seek(partitions[moved], 0)
            else:
                consumer.assign([partitions[1 - moved]])
                consumer.assign(partitions, start=0)
            with pytest.raises(BrokerError, match=f"{TOPIC}-{1 - moved}"):
                await consumer.poll(LIMIT_S)
            consumer.assign([partitions[moved]])
            assert [record.offset for record in await consumer.poll(LIMIT_S)] == [0, 1]
