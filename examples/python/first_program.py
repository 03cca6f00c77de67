"""Sends a record to the topic `fruit`, and reads it back."""

import asyncio

import ottla

BOOTSTRAP = "127.0.0.1:19091,127.0.0.1:19092,127.0.0.1:19093"


async def main() -> None:
    async with ottla.Producer(BOOTSTRAP) as producer:
        delivery = await producer.send("fruit", b"one", key=b"apple")
        print(await delivery)
    async with ottla.Consumer(BOOTSTRAP) as consumer:
        consumer.assign(await consumer.partitions_of("fruit"))
        async for record in consumer:
            print(record.partition, record.offset, record.key, record.value)
            break


asyncio.run(main())
