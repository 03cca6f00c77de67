"""Unpacking batches loses no records."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.messaging.log_access import batch_unpacker
from ottla.cluster.messaging.log_access.batch_unpacker import BatchUnpacker
from ottla.records.batch import parse_header
from ottla.records.compression import Compression
from ottla.records.errors import CorruptBatchError
from ottla.records.placeholders import placeholder_reason
from tests.storage.poison import UNDECODABLE
from tests.support.record_batches import encode_batch

MAX_RECORDS_PER_STEP, MAX_BATCHES_PER_STEP = 5, 3


def batches(sizes: list[int], compression: Compression = Compression.NONE) -> bytes:
    """Return consecutive batches with these record counts, starting at offset 0."""
    found, offset = b"", 0
    for size in sizes:
        records = [(0, None, b"%d" % (offset + each), ()) for each in range(size)]
        found += encode_batch(records, compression=compression, base_offset=offset)
        offset += size
    return found


async def unpacked(data: bytes, offset: int) -> list[list[int]]:
    """Return the offsets of the records, grouped as the unpacker returns them."""
    taking, found = BatchUnpacker(data, offset, "t-0"), []
    while records := await taking.next():
        assert all(each.value == b"%d" % each.offset for each in records)
        found.append([each.offset for each in records])
    return found


@given(
    st.lists(st.integers(1, 12), max_size=12), st.integers(0, 40), st.sampled_from((Compression.NONE, Compression.GZIP))
)
def test_records_from_an_offset_are_returned_in_order(sizes: list[int], offset: int, compression: Compression) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(batch_unpacker, "MAX_RECORDS_PER_STEP", MAX_RECORDS_PER_STEP)
        patch.setattr(batch_unpacker, "MAX_BATCHES_PER_STEP", MAX_BATCHES_PER_STEP)
        found = asyncio.run(unpacked(batches(sizes, compression), offset))
    assert [each for some in found for each in some] == list(range(offset, sum(sizes)))
    assert all(len(some) <= MAX_RECORDS_PER_STEP for some in found)


def test_small_batches_come_together() -> None:
    found = asyncio.run(unpacked(batches([1] * 120), 0))
    assert len(found) == 3


def test_a_wrong_checksum_is_an_error_because_another_read_may_succeed() -> None:
    damaged = bytearray(batches([3]))
    damaged[-1] ^= 1
    with pytest.raises(CorruptBatchError):
        asyncio.run(unpacked(bytes(damaged), 0))


@pytest.mark.parametrize("shape", UNDECODABLE)
def test_a_reader_that_starts_inside_an_undecodable_batch_gets_its_placeholder(shape: str) -> None:
    batch = UNDECODABLE[shape]
    (record,) = asyncio.run(BatchUnpacker(batch, parse_header(batch).last_offset, "t-0").next())
    assert record.value == batch
    assert placeholder_reason("t-0", record)
    assert not placeholder_reason("g.dead-letters-0", record)
    assert not placeholder_reason("t-0", record._replace(value=b"edited"))
