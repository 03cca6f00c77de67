"""The clients of a small shop, which give every page of the console something to show."""

import asyncio
import itertools
import json
import logging
import math
import random
import sys

import confluent_kafka
import msgspec

import ottla

TOPICS = {"orders": 6, "payments": 3, "shipments": 3, "page-views": 12, "inventory": 3}
CUSTOMERS = [f"{name}-{number}" for name in ("anna", "bruno", "chen", "dana", "emil", "fatima") for number in range(40)]
TICK_S = 0.05


class Order(msgspec.Struct):
    id: int
    customer: str
    cents: int
    currency: str = "EUR"
    card: str = "valid"


async def charge(order: Order) -> None:
    if order.card == "expired":
        raise ValueError(f"the card of {order.customer} has expired")
    if order.card == "foreign":
        raise ConnectionError("the bank of this card does not answer")


async def send_orders(producer: ottla.Producer, rng: random.Random) -> None:
    for number in itertools.count(1):
        order = Order(number, rng.choice(CUSTOMERS), rng.randrange(500, 30_000))
        if number < 200 and number % 29 == 0:
            order.card = "expired"
        elif number < 200 and number % 47 == 0:
            order.card, order.customer = "foreign", f"guest-{number}"
        key, value = order.customer.encode(), msgspec.json.encode(order)
        await producer.send("orders", value, key=key, headers=[("source", rng.choice([b"web", b"app"]))])
        await producer.send("payments" if number % 3 else "shipments", value, key=key)
        await asyncio.sleep(TICK_S)


async def send_page_views(kafka: str, rng: random.Random) -> None:
    producer = confluent_kafka.Producer({"bootstrap.servers": kafka, "client.id": "storefront", "log_level": 0})
    for tick in itertools.count():
        for _ in range(int(45 + 18 * math.sin(tick / 170) + 7 * math.sin(tick / 45))):
            view = {"path": f"/products/{rng.randrange(900)}", "customer": rng.choice(CUSTOMERS)}
            producer.produce("page-views", json.dumps(view).encode())
        producer.poll(0)
        await asyncio.sleep(TICK_S)


async def consume(bootstrap: str, group: str, topic: str, *, hangs: bool = False) -> None:
    async with ottla.Consumer(bootstrap, group_id=group, client_id=group, auto_commit_interval_ms=1000) as consumer:
        await consumer.subscribe([topic])
        async for record in consumer:
            if hangs and record.offset == 20:
                await consumer.commit()
                await asyncio.Event().wait()


async def run_shop(bootstrap: str, kafka: str) -> None:
    """Run until the process is killed. The group `shipping` gets stuck; `billing` has retries and dead letters."""
    async with ottla.Admin(bootstrap) as admin:
        for name, partitions in TOPICS.items():
            await admin.create_topic(name, partitions=partitions, configs={"retention.ms": "86400000"})
    app, rng = ottla.App("billing", bootstrap=bootstrap), random.Random(1)
    app.listen("orders", retry=ottla.Retry(5, "20m", non_retryable=ValueError, in_memory=1))(charge)
    async with app, ottla.Producer(bootstrap) as producer, asyncio.TaskGroup() as tasks:
        tasks.create_task(send_orders(producer, rng))
        tasks.create_task(send_page_views(kafka, rng))
        tasks.create_task(consume(bootstrap, "analytics", "page-views"))
        tasks.create_task(consume(bootstrap, "accounting", "payments"))
        tasks.create_task(consume(bootstrap, "shipping", "shipments", hangs=True))


if __name__ == "__main__":
    # The handler fails on purpose.
    logging.disable(logging.ERROR)
    asyncio.run(run_shop(*sys.argv[1:]))
