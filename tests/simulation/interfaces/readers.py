"""The obvious program for each way to read, with no option set. It leaves its loop once `program.must_stop`."""

import asyncio
from contextlib import suppress

import grpc.aio

import ottla
from ottla import sync
from ottla.cli.reading import Filter, Reading
from ottla.client.blocking.background_loop import background
from ottla.client.topic_copy import TopicCopy
from ottla.simulator.cluster import until
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC
from tests.simulation.interfaces.stage import run_blocking

GROUP, TARGET = "readers", "target"


def received(stage, response):
    if response.deleted_records:
        stage.tell(f"deleted_records: {response.deleted_records}")
    return response.records


async def pull(stage, program):
    while not program.must_stop:
        response = await stage.stub().Pull(pb.PullRequest(group=GROUP, topics=[TOPIC], max_wait_ms=5000))
        for job in received(stage, response):
            await program.work(job.record.key)
            await stage.stub().Acknowledge(pb.AcknowledgeRequest(group=GROUP, ack=[job.ack_id]))


async def consume(stage, program):
    call = stage.stub().Consume()
    try:
        await call.write(pb.ConsumeRequest(subscribe=pb.Subscription(group=GROUP, topics=[TOPIC])))
        async for response in call:
            for job in received(stage, response):
                await program.work(job.record.key)
                await call.write(pb.ConsumeRequest(ack=[job.ack_id], drain=program.must_stop))
    finally:
        call.cancel()


async def read(stage, program):
    call = stage.stub().Read(pb.ReadRequest(topic=TOPIC, cursor=program.cursor))
    try:
        async for response in call:
            for each in response.records:
                await program.work(each.record.key)
            program.cursor = response.cursor
            if program.must_stop:
                break
    except grpc.aio.AioRpcError as error:
        if error.code() is grpc.StatusCode.OUT_OF_RANGE:
            program.cursor = ""
        raise
    finally:
        call.cancel()


async def subscribe(stage, program):
    async with ottla.Consumer(stage.bootstrap, group_id=GROUP) as consumer:
        await consumer.subscribe([TOPIC])
        while not program.must_stop:
            for record in await consumer.poll():
                if program.must_stop:
                    break
                await program.work(record.key)


async def assign(stage, program):
    async with ottla.Consumer(stage.bootstrap, group_id=GROUP) as consumer:
        consumer.assign(await consumer.partitions_of(TOPIC))
        async for record in consumer:
            await program.work(record.key)
            if program.must_stop:
                break


async def blocking(stage, program):
    def main():
        with sync.Consumer(stage.bootstrap, group_id=GROUP) as consumer:
            consumer.subscribe([TOPIC])
            for record in consumer:
                background.run_blocking(program.work(record.key))
                if program.must_stop:
                    break

    await run_blocking(main)


async def handlers(stage, program):
    app = ottla.App(GROUP, bootstrap=stage.bootstrap)

    @app.listen(TOPIC)
    async def handle(message: ottla.Message) -> None:
        await program.work(message.key)

    async with app:
        await until(lambda: program.must_stop, 3600, "the stop")


async def table(stage, program):
    async with ottla.Table(TOPIC, stage.bootstrap) as values:
        async for key, value in values.watch():
            if value is not None:
                await program.work(key)
            if program.must_stop:
                break


async def command(stage, program, group="", *, exits=False):
    def show(records):
        for record in records:
            program.note(record.key)

    reading = Reading(TOPIC, group, (), "earliest", Filter(), program.limit, exits, "read_committed")
    await reading.show_records(stage.bootstrap, show)


async def copy(stage, program):
    shares = []

    def advance(share):
        shares.append(share)
        if sum(shares) > 0.4:
            program.note_halfway()
            if program.must_stop:
                control_c.reschedule(0)

    # An earlier run has said to delete it, or was whole.
    with suppress(ottla.BrokerError):
        await stage.admin.delete_topic(TARGET)
    with suppress(TimeoutError):
        async with asyncio.timeout(None) as control_c:
            await TopicCopy(stage.bootstrap, TOPIC, TARGET, advance, stage.tell).run(None)
            program.got += [record.key for record in await stage.records(TARGET)]
