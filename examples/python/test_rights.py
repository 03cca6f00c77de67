"""Checks what a user may do, and that the rights of an app suffice."""

import asyncio

import confluent_kafka
import pytest

import ottla
import ottla.sync


@pytest.mark.ottla(secure=True)
def test_the_shop_may_write_only_orders(ottla_cluster):
    orders, salaries = ottla_cluster.topic(), ottla_cluster.topic()
    shop = ottla_cluster.user()
    shop.allow("write", topic=orders)

    producer = confluent_kafka.Producer(shop.librdkafka)
    producer.produce(orders, b"apple")
    producer.flush()
    assert len(ottla_cluster.read(orders)) == 1

    with ottla.sync.Producer(shop.config) as producer, pytest.raises(ottla.BrokerError) as denied:
        producer.send_and_wait(salaries, b"more")
    assert denied.value.code is ottla.ErrorCode.TOPIC_AUTHORIZATION_FAILED


app = ottla.App("billing")


@app.listen("orders")
async def charge(value: str) -> None:
    raise ottla.DeadLetter(f"nobody pays for {value}")


@pytest.mark.ottla(secure=True)
def test_billing_has_the_rights_that_it_needs(ottla_cluster, monkeypatch):
    ottla_cluster.send(ottla_cluster.topic("orders"), ["apple"])
    billing = ottla_cluster.user("billing")
    billing.allow_handler("orders", group="billing")
    monkeypatch.setenv("OTTLA_CLIENT_CONFIG", billing.config_file)

    async def serve():
        async with app:
            await ottla_cluster.until(lambda: ottla_cluster.lag("billing") == 0, timeout=60)

    asyncio.run(serve())
    assert len(ottla_cluster.read("billing.dead-letters")) == 1
