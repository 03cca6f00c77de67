"""Producing plain records over gRPC."""

import asyncio
from collections.abc import Callable
from unittest.mock import AsyncMock, Mock

import pytest

from ottla.cluster.counters import RequestDurations, TrafficCounters
from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.listeners.grpc.handlers.log.partition_errors import PartitionErrors
from ottla.cluster.listeners.grpc.handlers.log.produce import MAX_IN_FLIGHT, MAX_RECORDS_PER_STEP, GrpcProduce
from ottla.cluster.replication.partition import Partition
from ottla.cluster.services.produce import MAX_PARTITIONS_PER_STEP, ProduceService
from ottla.common.cpu_threads import CPU_THREADS
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata_cache import MetadataCache
from ottla.records.buffer import Buffer
from ottla.records.stream import decode_batches
from ottla.v1 import log_pb2 as pb
from tests.cluster.served import Served
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock
from tests.support.dispatchers import ScriptedCall, stream_of
from tests.support.fetch_service import leading
from tests.support.loop_iterations import count_iterations


def lookup(_topic: str, _index: int) -> Partition:
    return leading()


def produce() -> GrpcProduce:
    handler = ProduceService(Served(lookup), SetClock(), TrafficCounters())
    return GrpcProduce(
        handler, Mock(), PartitionErrors(MetadataCache(), "GRPC"), SetClock(), RequestDurations(), RequestMemory()
    )


async def packed(*parts: pb.PartitionProduce) -> tuple[list[Buffer | OttlaError], int]:
    """Return the results, and how often other tasks ran meanwhile."""
    return await count_iterations(produce().encode_batches(pb.ProduceRequest(partitions=parts)))


def test_packing_many_records_does_not_block_the_loop() -> None:
    """A legitimate request with 100,000 records used to block the loop for a second."""
    records = [pb.Record(value=b"%d" % number) for number in range(20_000)]
    [found], turns = asyncio.run(packed(pb.PartitionProduce(topic="t", records=records)))
    assert not isinstance(found, OttlaError)
    assert [each.value for each in decode_batches(found)] == [each.value for each in records]
    assert turns > 3


def test_many_clients_records_are_packed_by_few_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """The loop competes with each busy thread. Packing for ten clients delayed all others by half a second."""
    computing, most = 0, 0

    async def in_thread(work: Callable[..., object], *details: object) -> object:
        nonlocal computing, most
        computing += 1
        most = max(most, computing)
        await asyncio.sleep(0)
        computing -= 1
        return work(*details)

    monkeypatch.setattr("asyncio.to_thread", in_thread)
    records = [pb.Record(value=b"x")] * (MAX_RECORDS_PER_STEP + 1)
    request = pb.ProduceRequest(partitions=[pb.PartitionProduce(topic="t", records=records)])

    async def ten() -> None:
        listener = produce()
        await asyncio.gather(*[listener.encode_batches(request) for _ in range(10)])

    asyncio.run(ten())
    assert most == CPU_THREADS


def test_rejecting_thousands_of_partitions_does_not_block_the_loop() -> None:
    """Each error message takes ten microseconds to build, even for a partition without records."""
    empty = pb.PartitionProduce(topic="t", sequence=pb.ProducerSequence())
    found, turns = asyncio.run(packed(*[empty] * 10_000))
    assert {type(each) for each in found} == {InvalidRequestError}
    assert turns > 3


def test_each_of_many_partitions_gets_its_own_answer() -> None:
    """The partitions are appended in several steps."""
    count = 2 * MAX_PARTITIONS_PER_STEP + 1
    good, empty = [pb.Record(value=b"x")], pb.ProducerSequence()
    parts = [
        pb.PartitionProduce(topic="t", partition=number, records=good)
        if number % 3
        else pb.PartitionProduce(topic="t", partition=number, sequence=empty)
        for number in range(count)
    ]
    request = pb.ProduceRequest(partitions=parts, acks=pb.ACKS_LEADER)
    results = asyncio.run(produce().append_request(ANYBODY, request))
    assert [each.partition for each in results] == list(range(count))
    assert [each.error is None for each in results] == [number % 3 > 0 for number in range(count)]


async def test_a_stream_answers_its_requests_in_their_order() -> None:
    call = ScriptedCall([*(pb.StreamProduceRequest(correlation_id=number) for number in range(3)), None])
    await produce().stream(ANYBODY, stream_of("StreamProduce", call))
    assert [pb.StreamProduceResponse.FromString(data).correlation_id for _, data in call.responses] == [0, 1, 2]


@pytest.mark.virtual_time
async def test_a_stream_is_not_read_while_its_client_takes_no_responses() -> None:
    client_reads, count = asyncio.Event(), 3 * MAX_IN_FLIGHT

    async def write(_response: object) -> None:
        await client_reads.wait()

    read = AsyncMock(side_effect=[*[pb.StreamProduceRequest()] * count, None])
    stream = Mock(read=read, write=AsyncMock(side_effect=write))
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(produce().stream(ANYBODY, stream))
        await asyncio.sleep(1)
        assert read.call_count == MAX_IN_FLIGHT
        client_reads.set()
    assert stream.write.call_count == count


@pytest.mark.virtual_time
@pytest.mark.parametrize(("is_asked", "times_s"), [(False, [0]), (True, list(range(0, 61, 3)))])
async def test_keepalives_come_on_request_and_for_a_minute(is_asked, times_s):
    requests, now_s, written = [pb.StreamProduceRequest(send_keepalives=is_asked)], asyncio.get_running_loop().time, []

    async def read():
        return requests.pop() if requests else await asyncio.sleep(600)

    began_s = now_s()
    write = AsyncMock(side_effect=lambda response: written.append((round(now_s() - began_s), response.correlation_id)))
    await produce().stream(ANYBODY, Mock(read=read, write=write))
    assert written == [(time_s, 0) for time_s in times_s]


def test_keys_and_values_can_be_text() -> None:
    records = [pb.Record(key_text="a", value_text="ä"), pb.Record(key=b"", value_text="")]
    [found], _ = asyncio.run(packed(pb.PartitionProduce(topic="t", records=records)))
    assert not isinstance(found, OttlaError)
    kept = [(each.key, each.value) for each in decode_batches(found)]
    assert kept == [(b"a", "ä".encode()), (b"", b"")]


@pytest.mark.parametrize("record", [pb.Record(key=b"a", key_text="a"), pb.Record(value=b"", value_text="a")])
def test_a_record_has_one_key_and_one_value(record: pb.Record) -> None:
    [found], _ = asyncio.run(packed(pb.PartitionProduce(topic="t", records=[record])))
    assert isinstance(found, InvalidRequestError)
