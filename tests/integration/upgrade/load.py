"""Writes and reads numbered records with whichever SDK Python finds: `load.py BOOTSTRAP|CLIENT.toml TOPIC`.

It stops writing when its input ends, and exits with 0 if it has read each record once and in order.
"""

import asyncio
import sys

import ottla

PARTITIONS, RECORDS_PER_ROUND = 3, 30


async def main(access: str, topic: str) -> None:
    """Print the SDK's location first, and the number of records last."""
    input_ended = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    sent, bootstrap = 0, ottla.ClientConfig.from_file(access) if access.endswith(".toml") else access
    async with ottla.Producer(bootstrap) as producer, ottla.Consumer(bootstrap) as consumer:
        consumer.assign([(topic, partition) for partition in range(PARTITIONS)], start=0)
        print(ottla.__file__, flush=True)
        while not input_ended.done():
            numbers = range(sent, sent + RECORDS_PER_ROUND)
            for delivery in [await producer.send(topic, b"%d" % n, partition=n % PARTITIONS) for n in numbers]:
                await delivery
            sent, received = numbers.stop, list[int]()
            while len(received) < RECORDS_PER_ROUND:
                received += [int(record.value or b"") for record in await consumer.poll(1.0)]
            assert sorted(received, key=lambda n: n % PARTITIONS) == sorted(numbers, key=lambda n: n % PARTITIONS)
            await asyncio.sleep(0.02)
    print(sent)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
