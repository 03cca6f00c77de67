"""Uses the cluster and `TestApp` in coroutines, with pytest-asyncio. anyio's plugin works, too."""

import aiokafka
import pytest

import ottla
from ottla.testing import TestApp


@pytest.mark.asyncio
async def test_with_aiokafka(ottla_cluster):
    topic = ottla_cluster.topic()
    producer = aiokafka.AIOKafkaProducer(bootstrap_servers=ottla_cluster.kafka)
    async with producer, ottla_cluster.kill_leader(topic):
        await producer.send_and_wait(topic, b"kept")
    await ottla_cluster.until(lambda: ottla_cluster.in_sync(topic))


shop = ottla.App("shop")


@shop.listen("orders", to="payments")
async def order(value: str) -> str:
    return f"pay for {value}"


@pytest.mark.asyncio
async def test_an_order_leads_to_a_payment():
    async with TestApp(shop) as test:
        await test.send("orders", ["apples"])
        await test.settle()
        assert [record.value for record in test.read("payments")] == [b"pay for apples"]
