"""Encoding and decoding of records."""

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.records.batch import BatchHeader, parse_header, seal
from ottla.records.compression import Compression
from ottla.records.errors import CorruptBatchError, InvalidRecordError
from ottla.records.record import BatchBuilder, decode_batch, decode_records, keyed_records, varint
from tests.support.record_batches import encode_batch

HEADERS = st.lists(st.tuples(st.text(max_size=5), st.none() | st.binary(max_size=5)), max_size=3)
RECORDS = st.lists(
    st.tuples(
        st.integers(0, 2**41), st.none() | st.binary(max_size=300), st.none() | st.binary(max_size=9000), HEADERS
    ),
    min_size=1,
    max_size=20,
)


@given(RECORDS, st.sampled_from(Compression))
def test_decoding_restores_the_records(records: list, compression: Compression) -> None:
    data = encode_batch(records, compression=compression, base_offset=100)
    found = [(r.timestamp_ms, r.key, r.value, [tuple(h) for h in r.headers]) for r in decode_batch(data)]
    assert found == [(t, k, v, [tuple(h) for h in hs]) for t, k, v, hs in records]
    assert [r.offset for r in decode_batch(data)] == list(range(100, 100 + len(records)))
    assert parse_header(data).max_timestamp == max(r[0] for r in records)


@given(RECORDS)
def test_the_size_is_known_before_the_batch_is_built(records: list) -> None:
    builder = BatchBuilder()
    for relative, record in enumerate(records):
        assert builder.append(*record) == relative
    assert builder.size == len(builder.build())


@given(st.integers(-(2**63), 2**63 - 1))
def test_varints_are_zigzag_as_in_protobuf(number: int) -> None:
    data = varint(number)
    value = sum((byte & 0x7F) << (7 * index) for index, byte in enumerate(data))
    assert (value >> 1) ^ -(value & 1) == number
    assert len(data) <= 10


@given(st.binary(max_size=300), st.integers(0, 50))
def test_random_bytes_raise_a_documented_error(data: bytes, count: int) -> None:
    header = parse_header(encode_batch([(0, None, b"", ())]))._replace(records_count=count, last_offset_delta=count)
    with contextlib.suppress(CorruptBatchError, InvalidRecordError):
        assert len(list(decode_records(header, data))) == count


@pytest.mark.parametrize("count", [1000, 2**31 - 1])
def test_an_impossible_record_count_is_rejected_at_once(count: int) -> None:
    """L2: a number in the data never allocates memory."""
    data = encode_batch([(0, None, b"v", ())])
    header = parse_header(data)._replace(records_count=count, last_offset_delta=count - 1)
    with pytest.raises(InvalidRecordError, match="claims"):
        decode_batch(seal(header, data[61:]))


def test_an_impossible_header_count_is_rejected() -> None:
    body = b"\0\0\0" + varint(-1) + varint(0) + varint(2**31 - 1)
    header = parse_header(encode_batch([(0, None, b"v", ())]))
    with pytest.raises(InvalidRecordError, match="headers"):
        list(decode_batch(seal(header, varint(len(body)) + body)))


def test_bytes_after_the_last_record_are_rejected() -> None:
    data = encode_batch([(0, None, b"v", ())])
    with pytest.raises(InvalidRecordError, match="after its last record"):
        list(decode_batch(seal(parse_header(data), data[61:] + b"\0")))


def test_a_batch_with_gaps_keeps_its_offsets() -> None:
    """Compaction creates such batches."""
    data = encode_batch([(50 + n, b"%d" % n, b"v", ()) for n in range(9)], base_offset=100)
    header = parse_header(data)
    ends = [record[-1] for record in keyed_records(header, data[61:])]
    left = data[61 + ends[2] : 61 + ends[3]] + data[61 + ends[7] :]
    found = list(decode_batch(seal(header._replace(records_count=2), left)))
    assert [(r.offset, r.timestamp_ms, r.key) for r in found] == [(103, 53, b"3"), (108, 58, b"8")]


def decoded(header: BatchHeader, data: bytes) -> object:
    """Return the expected result of `keyed_records`, or the text of the error."""
    try:
        found = list(decode_records(header, data))
    except (CorruptBatchError, InvalidRecordError) as error:
        return str(error)
    return [(r.offset, r.key, r.value is not None, r.timestamp_ms) for r in found]


def keyed(header: BatchHeader, data: bytes) -> object:
    """Return the result of `keyed_records` without the records' ends, or the text of the error."""
    try:
        found = list(keyed_records(header, data))
    except (CorruptBatchError, InvalidRecordError) as error:
        return str(error)
    assert not found or found[-1][-1] == len(data)
    return [record[:-1] for record in found]


@given(RECORDS, st.booleans(), st.data())
def test_keyed_records_returns_the_same_as_decoding(records: list, stamped: bool, drawn: st.DataObject) -> None:
    """For damaged bytes, both raise."""
    data = encode_batch(records, base_offset=7)
    header = parse_header(data)
    header = header._replace(attributes=0x08 if stamped else 0)
    body = bytearray(data[61:])
    assert keyed(header, bytes(body)) == decoded(header, bytes(body))
    for _ in range(drawn.draw(st.integers(1, 3))):
        body[drawn.draw(st.integers(0, len(body) - 1))] = drawn.draw(st.integers(0, 255))
    seen, wanted = keyed(header, bytes(body)), decoded(header, bytes(body))
    assert seen == wanted or (isinstance(seen, str) and isinstance(wanted, str))


def test_producer_fields_and_flags_are_in_the_header() -> None:
    builder = BatchBuilder()
    builder.append(1, None, b"v")
    header = parse_header(builder.build(producer_id=9, producer_epoch=3, base_sequence=77, transactional=True))
    assert (header.producer_id, header.producer_epoch, header.base_sequence) == (9, 3, 77)
    assert header.is_transactional
    assert not header.is_control


def test_a_batch_with_an_offset_delta_beyond_its_end_is_rejected() -> None:
    data = encode_batch([(1, None, b"v", ())] * 2)
    header = parse_header(data)._replace(last_offset_delta=0)
    with pytest.raises(InvalidRecordError, match="offset delta 1"):
        list(decode_batch(seal(header, data[61:])))


def test_records_with_the_same_offset_delta_get_different_offsets() -> None:
    """Consumers fail when they get the same offset twice."""
    one, other = (encode_batch([(1, None, value, ())]) for value in (b"one", b"other"))
    records = one[61:] + other[61:]
    whole = parse_header(one)._replace(records_count=2, last_offset_delta=1, base_offset=5)
    assert [(each.offset, each.value) for each in decode_records(whole, records)] == [(5, b"one"), (6, b"other")]
    assert [offset for offset, *_ in keyed_records(whole, records)] == [5, 6]
    for decode in (decode_records, keyed_records):
        with pytest.raises(InvalidRecordError, match="offset delta 0 after 0"):
            list(decode(whole._replace(last_offset_delta=2), records))
