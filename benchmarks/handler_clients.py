"""A consumer that calls a function with each record: Ottla's App, aiokafka, or FastStream on aiokafka or on
confluent-kafka.

`python -m benchmarks.handler_clients ottla --bootstrap ... --topic ... --records N` prints a line of JSON: the number
of records, the seconds from the first call to the last, the processor time of this process in between, and its
processor time since its start, which includes imports and the records that were fetched before the first call.
"""

import argparse
import asyncio
import json
import threading
import time

AWAITED_S = 0.02
BATCH = 500


class Count:
    """Counts the handled records, and measures the time from the first to the last."""

    def __init__(self, wanted: int) -> None:
        self._wanted = wanted
        self._loop = asyncio.get_running_loop()
        self._seen = 0
        self._began = (0.0, 0.0)
        self.enough = asyncio.Event()
        self.facts: dict[str, float] = {}

    def add(self, records: int = 1) -> None:
        """Count handled records."""
        if not self._seen:
            self._began = time.perf_counter(), time.process_time()
        self._seen += records
        if self._seen >= self._wanted and not self.facts:
            self.facts = {
                "records": self._seen,
                "seconds": time.perf_counter() - self._began[0],
                "cpu_s": time.process_time() - self._began[1],
                "process_cpu_s": time.process_time(),
            }
            # Plain handlers run in threads.
            self._loop.call_soon_threadsafe(self.enough.set)


async def ottla(asked: argparse.Namespace, count: Count) -> None:
    """Consume with Ottla's App. With `--waits`, each call waits for 20 ms."""
    from ottla import App

    app = App(asked.group, bootstrap=asked.bootstrap)
    lock = threading.Lock()

    async def handle(body: bytes) -> None:  # noqa: ARG001
        if asked.waits:
            await asyncio.sleep(AWAITED_S)
        count.add()

    async def handle_batch(bodies: list[bytes]) -> None:
        count.add(len(bodies))

    def handle_in_thread(body: bytes) -> None:  # noqa: ARG001
        with lock:
            count.add()

    if asked.client == "ottla-batches":
        app.listen(asked.topic, batch=BATCH)(handle_batch)
    else:
        chosen = handle_in_thread if asked.client == "ottla-plain" else handle
        app.listen(asked.topic, concurrency=asked.concurrency)(chosen)
    async with app:
        await count.enough.wait()


async def aiokafka(asked: argparse.Namespace, count: Count) -> None:
    """Consume with aiokafka as in its documentation."""
    from aiokafka import AIOKafkaConsumer

    async def handle(body: bytes | None) -> None:  # noqa: ARG001
        count.add()

    async with AIOKafkaConsumer(
        asked.topic, bootstrap_servers=asked.bootstrap, group_id=asked.group, auto_offset_reset="earliest"
    ) as consumer:
        async for record in consumer:
            await handle(record.value)
            if count.facts:
                return


async def faststream(asked: argparse.Namespace, count: Count) -> None:
    """Consume with FastStream as in its documentation, but without its two log lines per record."""
    if asked.client == "faststream-confluent":
        from faststream.confluent import KafkaBroker as Confluent

        confluent = Confluent(asked.bootstrap.split(","), logger=None)

        @confluent.subscriber(asked.topic, group_id=asked.group, auto_offset_reset="earliest")
        async def handle_confluent(body: bytes) -> None:  # noqa: ARG001
            count.add()

        async with confluent:
            await confluent.start()
            await count.enough.wait()
        return
    from faststream.kafka import KafkaBroker

    broker = KafkaBroker(asked.bootstrap.split(","), logger=None)

    async def handle(body: bytes) -> None:  # noqa: ARG001
        count.add()

    broker.subscriber(asked.topic, group_id=asked.group, auto_offset_reset="earliest")(handle)

    async with broker:
        await broker.start()
        await count.enough.wait()


CLIENTS = {
    "ottla": ottla,
    "ottla-batches": ottla,
    "ottla-plain": ottla,
    "aiokafka": aiokafka,
    "faststream-aiokafka": faststream,
    "faststream-confluent": faststream,
}


async def main() -> None:
    """Run one of the clients."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("client", choices=CLIENTS)
    parser.add_argument("--bootstrap", required=True)
    parser.add_argument("--topic", required=True)
    parser.add_argument("--group", required=True)
    parser.add_argument("--records", type=int, required=True)
    parser.add_argument("--concurrency", type=int, default=16)
    parser.add_argument("--waits", action="store_true", help="wait 20 ms in each call")
    asked = parser.parse_args()
    count = Count(asked.records)
    await CLIENTS[asked.client](asked, count)
    print(json.dumps(count.facts), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
