"""Every way to write meets every fault. Each record is stored once, or the program is told why it may not be."""

import asyncio
import re
from contextlib import asynccontextmanager
from functools import partial
from unittest.mock import patch

import grpc.aio
import pytest

import ottla
from ottla.cluster.replication.disk_guard import POLL_MAX_S
from ottla.simulator.services import CallEnd, SimCall
from tests.simulation.brokers import TOPIC
from tests.simulation.interfaces.stage import staged
from tests.simulation.interfaces.writers import KEYS, TARGET, WRITERS
from tests.support.seeds import seeds


@asynccontextmanager
async def lost_answers(_, *, resets):
    """The first call of each method is carried out, but its answers do not arrive."""
    victims, write = {}, SimCall.write

    async def lose(call, message):
        if victims.setdefault(call.path, call) is not call:
            await write(call, message)
            return
        if resets:
            call.answers.put_nowait(CallEnd(grpc.StatusCode.UNAVAILABLE, "Connection reset"))
        # Nor does the call's status.
        await asyncio.Event().wait()

    with patch.object(SimCall, "write", lose):
        yield


@asynccontextmanager
async def full_disks(stage, *, seconds):
    def free():
        for node in stage.cluster.nodes:
            node.disk.capacity = None

    for node in stage.cluster.ids:
        await stage.cluster.perform("fill-disk", node)
    await asyncio.sleep(POLL_MAX_S + 1)
    timer = asyncio.get_running_loop().call_later(seconds, free)
    yield
    timer.cancel()
    free()


FAULTS = {
    "connection-reset": partial(lost_answers, resets=True),
    "no-answer": partial(lost_answers, resets=False),
    "disks-full-for-a-while": partial(full_disks, seconds=10),
    "disks-full-for-long": partial(full_disks, seconds=150),
}


def expected_error(name, fault):
    """Return what the program must be told. All other cells must succeed."""
    if name.endswith("without-id"):
        return "may have stored its records: set request_id"
    return "disk is full on nodes? [0-9]" if fault == "disks-full-for-long" else None


async def failure_of(work):
    try:
        return await work
    except (ottla.OttlaError, grpc.aio.AioRpcError) as error:
        return str(error)


@pytest.mark.virtual_time
@pytest.mark.level("ci")
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("name", WRITERS)
async def test_each_record_is_stored_once_or_the_program_is_told(name, fault, seed, capsys):
    async with staged(seed, capsys) as stage:
        if name == "topics-copy":
            async with ottla.Producer(stage.bootstrap) as producer:
                for key in KEYS:
                    await producer.send(TOPIC, b"1", key=key)
        else:
            await stage.create_topic(TARGET)
        async with FAULTS[fault](stage), asyncio.timeout(300), asyncio.TaskGroup() as tasks:
            failure = await stage.start(tasks, failure_of(WRITERS[name](stage)))
        # Time for delays, and for attempts that are still on their way.
        await asyncio.sleep(10)
        if cause := expected_error(name, fault):
            # The outbox only warns, and keeps trying.
            assert re.search(cause, failure or " ".join(stage.told))
        else:
            assert failure is None
            # A copy changes settings while it runs.
            assert (await stage.admin.topics([TARGET], catch_up=True))[0].configs == {"retention.ms": "-1"}
        records = await stage.records(TARGET)
        if name == "outbox":
            # It may repeat a row, which an inbox drops by its id.
            records = {dict(record.headers)["ottla-outbox-id"]: record for record in records}.values()
        stored = sorted((record.key, record.value) for record in records)
        written = [(key, b"1") for key in KEYS]
        assert stored == [record for record in written if record in stored or not failure]
