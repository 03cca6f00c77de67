"""The obvious program for each way to write. It returns when all records are confirmed, or raises an error."""

import asyncio
from collections import defaultdict
from functools import partial
from itertools import batched
from tempfile import TemporaryDirectory
from unittest.mock import patch

import grpc.aio

import ottla
from ottla import sync
from ottla.cli.line_formats import PlainLines
from ottla.cli.producing import LineProducer
from ottla.client.topic_copy import TopicCopy
from ottla.database import Database, Outbox
from ottla.simulator.loop import SimLoop
from ottla.simulator.services import SimCall
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC
from tests.simulation.interfaces.stage import run_blocking

TARGET = "target"
KEYS = [b"key %d" % number for number in range(6)]
"""They belong to both partitions."""
RETRIED = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL", "UNKNOWN")
LIMITS_S = (2, 4, 8, 16, 32)


def request(keys=KEYS, *, has_id=True, **fields):
    records = [{"key": key, "value": b"1"} for key in keys]
    return pb.PublishRequest(topic=TARGET, records=records, request_id=keys[0] if has_id else "", **fields)


async def repeated(stage, attempt):
    """Follow the guide's first rule, with ever more patience. A repeat has the header of gRPC's retry policy."""
    for count, limit_s in enumerate(LIMITS_S):
        headers = defaultdict(str, {b"grpc-previous-rpc-attempts": str(count)})
        try:
            with patch.object(SimCall, "header", side_effect=headers.__getitem__):
                async with asyncio.timeout(limit_s + 1):
                    return await attempt(stage.stub(), limit_s)
        except (grpc.aio.AioRpcError, TimeoutError) as error:
            is_final = isinstance(error, grpc.aio.AioRpcError) and error.code().name not in RETRIED
            if is_final or limit_s == LIMITS_S[-1]:
                raise
        await asyncio.sleep(limit_s / 2)
    raise AssertionError


async def publish(stage, **fields):
    await repeated(stage, lambda stub, limit_s: stub.Publish(request(**fields), timeout=limit_s))


async def stream_publish(stage, **fields):
    unanswered = [request([key], **fields) for key in KEYS]

    async def attempt(stub, _):
        call = stub.StreamPublish()
        try:
            for each in unanswered:
                await call.write(pb.StreamPublishRequest(publish=each))
            while unanswered:
                await call.read()
                del unanswered[0]
        finally:
            call.cancel()

    await repeated(stage, attempt)


async def publish_atomic(stage, *, has_id=True):
    atomic = pb.PublishAtomicRequest(publishes=[request(has_id=False)], request_id="id" if has_id else "")
    await repeated(stage, lambda stub, limit_s: stub.PublishAtomic(atomic, timeout=limit_s))


async def publish_conditional(stage):
    cursor = (await repeated(stage, lambda stub, _: stub.Read(pb.ReadRequest(topic=TARGET)).read())).cursor
    conditional = pb.PublishConditionalRequest(publish=request(partition=0), cursor=cursor)
    await repeated(stage, lambda stub, limit_s: stub.PublishConditional(conditional, timeout=limit_s))


async def publish_atomic_conditional(stage):
    first, *others = KEYS
    get = pb.GetRequest(topic=TARGET, key=first)
    sent = pb.PublishAtomicConditionalRequest(
        publish=request([first], has_id=False),
        cursor=(await repeated(stage, lambda stub, limit_s: stub.Get(get, timeout=limit_s))).cursor,
        others=[request(others[:2], has_id=False), request(others[2:], has_id=False, delay_ms=1000)],
        request_id="id",
    )
    await repeated(stage, lambda stub, limit_s: stub.PublishAtomicConditional(sent, timeout=limit_s))


async def producer(stage, **options):
    async with ottla.Producer(stage.bootstrap) as client:
        for key in KEYS:
            await client.send(TARGET, b"1", key=key, **options)


async def transaction(stage):
    async with ottla.Producer(stage.bootstrap, transactional_id="id") as client, client.transaction() as records:
        for key in KEYS:
            await records.send(TARGET, b"1", key=key)


async def blocking(stage):
    def main():
        with sync.Producer(stage.bootstrap) as client:
            for key in KEYS:
                client.send(TARGET, b"1", key=key, timestamp_ms=0)

    await run_blocking(main)


async def app_send(stage):
    async with ottla.App("writers", bootstrap=stage.bootstrap) as app:
        for key in KEYS:
            await app.send(TARGET, b"1", key=key)


async def table(stage):
    async with ottla.Table(TARGET, stage.bootstrap) as values:
        for key in KEYS:
            await values.update(key, lambda count: b"%d" % (int(count or 0) + 1))


async def state(stage, **options):
    """With options, half of the records follow from the others."""
    async with ottla.State(TARGET, stage.bootstrap) as values:
        for key, other in batched(KEYS, 2, strict=True):
            if options:
                await values.update(
                    key, lambda _, other=other: ottla.Change(b"1").send(TARGET, b"1", key=other, **options)
                )
            else:
                for each in (key, other):
                    await values.update(each, lambda count: b"%d" % (int(count or 0) + 1))


async def outbox(stage):
    def without_thread(_loop, _threads, function, *arguments):
        return asyncio.sleep(0, function(*arguments))

    with patch.object(SimLoop, "run_in_executor", without_thread), TemporaryDirectory() as folder:
        database = Database(f"sqlite:///{folder}/outbox.db")
        rows = Outbox(database, stage.bootstrap)
        for key in KEYS:
            await database.run(rows.add, TARGET, b"1", key=key)
        await rows.drain()
        await database.close()


async def command(stage):
    async def lines():
        yield [key + b":1" for key in KEYS]

    async with ottla.Producer(stage.bootstrap, max_block_s=5) as client:
        await client.partitions_for(TARGET)
        await LineProducer(client, TARGET, PlainLines(b":", None, (), has_tombstones=False).parse).send(lines())


async def copy(stage):
    await TopicCopy(stage.bootstrap, TOPIC, TARGET, lambda _: None, stage.tell).run(None)


WRITERS = {
    "Publish": publish,
    "Publish-without-id": partial(publish, has_id=False),
    "Publish-delayed": partial(publish, delay_ms=1000),
    "StreamPublish": stream_publish,
    "StreamPublish-without-id": partial(stream_publish, has_id=False),
    "PublishAtomic": publish_atomic,
    "PublishAtomic-without-id": partial(publish_atomic, has_id=False),
    "PublishConditional": publish_conditional,
    "PublishAtomicConditional": publish_atomic_conditional,
    "Producer": producer,
    "Producer-delayed": partial(producer, delay=1),
    "transaction": transaction,
    "sync": blocking,
    "app-send": app_send,
    "Table": table,
    "State": state,
    "State-with-job": partial(state, delay=None),
    "State-with-timer": partial(state, delay=1),
    "outbox": outbox,
    "produce": command,
    "topics-copy": copy,
}
