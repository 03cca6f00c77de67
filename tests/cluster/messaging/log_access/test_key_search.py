"""The search for keys gives Read and the conditional publish the same answers as decoding every batch."""

import asyncio
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.messaging.conditional import key_scan
from ottla.cluster.messaging.conditional.key_scan import Conflict, CursorTooOldError, EarlierAttempt, KeyScan
from ottla.cluster.messaging.log_access import batch_unpacker
from ottla.cluster.messaging.log_access.batch_unpacker import BatchUnpacker
from ottla.records.batch import HEADER_BYTES, batch_without_records, iter_epoch_starts, parse_header, seal
from ottla.records.compression import Compression
from ottla.records.errors import CorruptBatchError
from ottla.records.key_search import KEYS_MAX, KeySearch
from ottla.records.record import BatchBuilder, Record, decode_batch, varint

OWN_ID = 7
# A batch ends with a zero and the next begins with zeros, so the key of zeros also occurs across their boundary.
KEYS = [b"", b"a", b"ab", b"seat", b"\0\0\0", b"k" * 70]
key_sets = st.frozensets(st.sampled_from(KEYS), max_size=3) | st.just(
    frozenset([b"seat", *(b"%d" % number for number in range(KEYS_MAX))])
)
values = st.none() | st.sampled_from([varint(len(key)) + key for key in KEYS])


@st.composite
def logs(draw: st.DrawFn) -> list[bytes]:
    batches, offset = [], 0
    for _ in range(draw(st.integers(0, 8))):
        kind = draw(st.sampled_from(["plain"] * 6 + ["gzip", "marker", "own", "gap", "compacted", "empty"]))
        builder = BatchBuilder()
        for key in draw(st.lists(st.sampled_from([None, b"other", *KEYS]), min_size=1, max_size=2)):
            builder.append(0, key, draw(values))
        batch = builder.build(
            base_offset=offset + (kind == "gap"),
            compression=Compression.GZIP if kind == "gzip" else Compression.NONE,
            control=kind == "marker",
            producer_id=OWN_ID if kind == "own" else -1,
        )
        if kind == "compacted":
            batch = seal(parse_header(batch)._replace(last_offset_delta=builder.count), batch[HEADER_BYTES:])
        batches.append(batch_without_records(offset, 0) if kind == "empty" else batch)
        offset = parse_header(batches[-1]).next_offset
    return batches


def with_keys(batch: bytes, keys: frozenset[bytes], offset: int) -> list[Record]:
    records = () if parse_header(batch).is_control else decode_batch(batch)
    return [record for record in records if record.key in keys and record.offset >= offset]


async def read(data: bytes, keys: frozenset[bytes], offset: int) -> list[Record]:
    unpacker, found = BatchUnpacker(data, offset, "t-0", keys), list[Record]()
    while records := await unpacker.next():
        found += (record for record in records if record.key in keys)
    return found


def single(offset: int, key: bytes = b"other", leader_epoch: int = 0) -> bytes:
    builder = BatchBuilder()
    builder.append(0, key, b"value")
    return builder.build(base_offset=offset, leader_epoch=leader_epoch)


@given(logs(), key_sets, st.integers(0, 3), st.integers(0, 1000))
def test_a_reader_gets_every_record_of_its_keys(
    log: list[bytes], keys: frozenset[bytes], offset: int, step: int
) -> None:
    with patch.object(batch_unpacker, "MAX_SKIPPED_BYTES_PER_STEP", step):
        found = asyncio.run(read(b"".join(log), keys, offset))
    assert found == [record for batch in log for record in with_keys(batch, keys, offset)]


@given(logs(), key_sets, st.data())
def test_damage_cannot_hide_a_key(log: list[bytes], keys: frozenset[bytes], data: st.DataObject) -> None:
    damaged = bytearray(single(100, b"seat"))
    damaged[data.draw(st.integers(HEADER_BYTES, len(damaged) - 1))] ^= 1
    with pytest.raises(CorruptBatchError):
        asyncio.run(read(b"".join([*log, damaged, single(101)]), keys, 0))


@given(logs(), key_sets, st.integers(0, 8))
def test_a_scan_finds_the_first_match_and_the_gaps_before_it(
    log: list[bytes], keys: frozenset[bytes], cut: int
) -> None:
    scan, offset, has_gaps = KeyScan("t-0", 0, OWN_ID, keys), 0, False
    match: Conflict | EarlierAttempt | None = None
    for batch in log:
        header = parse_header(batch)
        has_gaps |= header.lacks_records_from(offset)
        offset = header.next_offset
        if header.is_control and has_gaps:
            with pytest.raises(CursorTooOldError, match="aborted records"):
                scan.scan_batches(b"".join(log))
            return
        if header.producer_id == OWN_ID:
            match = EarlierAttempt(header.base_offset)
        elif records := with_keys(batch, keys, 0):
            match = Conflict(records[0].offset, records[0].key or b"")
        if match is not None:
            break
    scan.scan_batches(b"".join(log[:cut]))
    scan.scan_batches(b"".join(log[cut:]))
    assert (scan.match, scan.next_offset, scan.has_gaps) == (match, offset, has_gaps)


def test_only_a_batch_with_a_key_is_left_to_the_caller() -> None:
    before = single(0) + single(1, b"seats")
    search = KeySearch(before + single(2, b"seat") + single(3), {b"seat", b"a"})
    assert search.skip_batches(0, 1000) == (len(before), 2, 2, False)


def test_a_key_with_a_padded_length_is_found() -> None:
    record = b"\0\0\0\x88\0seat\x01\0"
    batch = seal(parse_header(single(0)), varint(len(record)) + record)
    assert len(asyncio.run(read(batch, frozenset([b"seat"]), 0))) == 1


@pytest.mark.parametrize(("limit", "value"), [("SCAN_RECORDS_MAX", 2), ("SCAN_BYTES_MAX", len(single(0)))])
def test_skipped_batches_count_for_the_limits(limit: str, value: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_scan, limit, value)
    scan = KeyScan("t-0", 0, OWN_ID, {b"seat"})
    scan.scan_batches(single(0) + single(1))
    with pytest.raises(CursorTooOldError, match="has more than"):
        scan.scan_batches(single(2))


def test_each_epoch_starts_at_its_first_batch() -> None:
    batches = b"".join(single(offset, leader_epoch=epoch) for offset, epoch in enumerate([1, 1, 4, 4, 5]))
    assert list(iter_epoch_starts(batches)) == [(1, 0), (4, 2), (5, 4)]
