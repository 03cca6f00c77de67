"""Plain records are split by size and unpacked once, off the loop."""

import asyncio
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.listeners.grpc.handlers import plain_records
from ottla.cluster.listeners.grpc.handlers.plain_records import (
    PlainRecords,
    RecordExceedsFetchLimitError,
    ResponseBudget,
)
from ottla.cluster.services.fetch import Fetched, FetchPosition
from ottla.records import compression
from ottla.records.batch import BatchHeader, parse_header, seal
from ottla.records.compression import Compression
from ottla.records.record import Header
from ottla.v1 import common_pb2
from ottla.v1 import log_pb2 as pb
from tests.support.loop_iterations import count_iterations
from tests.support.record_batches import encode_batch

NOW_MS = 1_700_000_000_000
RECORD_BYTES = 4 << 20


def batch(*values: bytes, first: int = 0, codec: Compression = Compression.GZIP) -> bytes:
    return encode_batch([(NOW_MS, b"k", value, ()) for value in values], compression=codec, base_offset=first)


def rubbish(first: int, count: int) -> bytes:
    """Return a batch with a valid header and CRC, but garbage instead of records."""
    header: BatchHeader = parse_header(batch(*[b"x"] * count, first=first, codec=Compression.NONE))
    return seal(header, b"\xff" * 7 * count)


def read(plain: PlainRecords, data: bytes, offset: int, size: int, *, alone: bool = True) -> pb.PartitionFetched:
    """Return one fetch response."""
    message = pb.PartitionFetched()

    async def run() -> None:
        result = Fetched("t", 0, None, batches=memoryview(data), next_offset=1000)
        room = ResponseBudget(size, alone, RECORD_BYTES)
        await plain.fill(message, FetchPosition("t", 0, offset, -1, 1 << 20), result, room)

    asyncio.run(run())
    return message


def read_all(plain: PlainRecords, data: bytes, size: int) -> list[pb.PartitionFetched]:
    """Return the successive responses up to the end of the data."""
    answers = [read(plain, data, 0, size)]
    while answers[-1].next_offset < 1000:
        answers.append(read(plain, data, answers[-1].next_offset, size))
    return answers


def test_a_batch_is_cut_by_its_unpacked_size_and_unpacked_once(monkeypatch: pytest.MonkeyPatch) -> None:
    unpacked = []

    def decompress(*data: Any) -> bytes:
        unpacked.append(data)
        return compression.decompress(*data)

    monkeypatch.setattr(plain_records, "decompress", decompress)
    data = batch(*[b"a" * 100_000] * 100)
    assert len(data) < 20_000
    answers = read_all(PlainRecords(), data, 450_000)
    assert [len(each.records) for each in answers] == [4] * 25
    assert [record.offset for each in answers for record in each.records] == list(range(100))
    assert all(each.ByteSize() <= 450_000 for each in answers)
    assert len(unpacked) == 1


def test_several_batches_and_those_that_begin_before_the_offset() -> None:
    data = batch(b"a", b"b") + batch(b"c", b"d", first=2, codec=Compression.NONE)
    found = read(PlainRecords(), data, 1, 10_000)
    assert [each.value for each in found.records] == [b"b", b"c", b"d"]
    assert found.next_offset == 1000


def test_a_record_above_the_size_limit_is_returned_alone() -> None:
    data = batch(b"a", b"b" * 5000, b"c")
    answers = read_all(PlainRecords(), data, 1000)
    assert [[each.offset for each in answer.records] for answer in answers] == [[0], [1], [2]]
    nothing = read(PlainRecords(), data, 1, 1000, alone=False)
    assert not nothing.records
    assert nothing.next_offset == 1


def test_a_record_above_the_client_limit_is_rejected_with_a_remedy() -> None:
    data = batch(b"a", b"b" * (RECORD_BYTES + 1))
    with pytest.raises(RecordExceedsFetchLimitError, match=r"offset 1 of t-0 has 41943.*max_bytes"):
        read_all(PlainRecords(), data, 1000)


def test_an_unreadable_batch_is_reported_when_it_is_first_and_then_skipped() -> None:
    data = batch(b"a") + rubbish(1, 3) + batch(b"b", first=4)
    before, damage, after = read_all(PlainRecords(), data, 10_000)
    assert [each.value for each in before.records] == [b"a"]
    assert damage.error.code == common_pb2.ERROR_CODE_INVALID_RECORD
    assert "offset 1 to 3" in damage.error.message
    assert damage.next_offset == 4
    assert [each.value for each in after.records] == [b"b"]


async def test_unpacking_many_records_does_not_block_the_loop() -> None:
    result = Fetched("t", 0, None, batches=memoryview(batch(*[b""] * 15_000)), next_offset=1000)
    position, message = FetchPosition("t", 0, 0, -1, 1 << 20), pb.PartitionFetched()
    budget = ResponseBudget(8 << 20, True, 8 << 20)
    _, iterations = await count_iterations(PlainRecords().fill(message, position, result, budget))
    assert len(message.records) == 15_000
    assert iterations > 3


def test_no_answer_has_more_records_than_the_loop_can_write_at_once() -> None:
    data = batch(*[b""] * (plain_records.RECORDS_MAX + 1))
    found = read(PlainRecords(), data, 0, 1 << 30)
    assert len(found.records) == plain_records.RECORDS_MAX


def test_readers_who_never_come_back_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plain_records, "CACHE_BYTES_MAX", 300_000)
    plain = PlainRecords()
    for offset in range(10):
        read(plain, batch(*[b"a" * 1000] * 100), offset, 1100)
    assert plain.cached_bytes <= 300_000


HEADERS = st.lists(st.tuples(st.text(max_size=300), st.none() | st.binary(max_size=300)), max_size=4)


@given(st.none() | st.binary(max_size=300), st.none() | st.binary(max_size=300), HEADERS)
def test_no_record_exceeds_its_estimated_size(key: bytes | None, value: bytes | None, headers: list[Header]) -> None:
    data = encode_batch([(2**62, key, value, headers)], base_offset=2**62)
    message = pb.PartitionFetched()
    result = Fetched("t", 0, None, batches=memoryview(data), next_offset=2**62 + 1)

    async def run() -> int:
        asked = FetchPosition("t", 0, 2**62, -1, 1 << 20)
        return await PlainRecords().fill(message, asked, result, ResponseBudget(1 << 20, True, 1 << 20))

    assert len(message.records) == 0
    size = asyncio.run(run())
    [record] = message.records
    assert pb.PartitionFetched(records=[record]).ByteSize() <= size
    assert (record.key if record.HasField("key") else None) == key
    assert [(each.key, each.value if each.HasField("value") else None) for each in record.headers] == headers
