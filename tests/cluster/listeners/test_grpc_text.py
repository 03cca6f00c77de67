"""Text in keys, values and headers is stored as it was sent, and survives being received and published again."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from ottla.cluster.listeners.grpc.handlers import packing, plain_records
from ottla.cluster.listeners.http.message_formats import FORMS
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.records.record import BatchBuilder, Record
from ottla.records.stream import decode_batches
from ottla.v1 import log_pb2 as pb

JSON = FORMS["application/json"]
TRACE = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

data = st.sampled_from([None, b"", b"a", "ä".encode() * 100, b"\xff"])
records = st.builds(
    Record,
    offset=st.just(0),
    timestamp_ms=st.just(5),
    key=data,
    value=data,
    headers=st.lists(st.tuples(st.just("name"), data), max_size=3).map(tuple),
)


def stored(message: pb.Record) -> Record:
    builder = BatchBuilder()
    packing.add(builder, message, packing.key_of(message), 5)
    [record] = decode_batches(builder.build())
    return record


def received(record: Record, *, text: bool) -> pb.Record:
    message = pb.Record()
    plain_records.put(message, record, text=text)
    return message


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ("", None),
        ('"NAMEText":null', None),
        ('"NAMEText":""', b""),
        (f'"NAMEText":"{TRACE}"', TRACE.encode()),
        ('"NAME":""', b""),
        ('"NAME":"","NAMEText":""', b""),
        ('"NAME":"/w==","NAMEText":""', b"\xff"),
    ],
)
def test_keys_values_and_headers_follow_one_rule(fields: str, expected: bytes | None) -> None:
    key, value = ("{" + fields.replace("NAME", name) + "}" for name in ("key", "value"))
    assert stored(JSON.read(pb.Record, key.encode())).key == expected
    assert stored(JSON.read(pb.Record, value.encode())).value == expected
    assert stored(JSON.read(pb.Record, f'{{"headers":[{value}]}}'.encode())).headers == (("", expected),)


@pytest.mark.parametrize("value", [b"", b"b"])
def test_the_two_values_of_a_header_must_agree(value: bytes) -> None:
    with pytest.raises(InvalidRequestError, match="header 'id' has a value and a value_text that differ"):
        stored(pb.Record(headers=[pb.Header(key="id", value=value, value_text="a")]))


def test_a_response_has_a_headers_text_besides_its_bytes() -> None:
    record = Record(0, 5, b"", b"", (("text", b"a"), ("empty", b""), ("binary", b"\xff"), ("null", None)))
    headers = [pb.Header(key=key, value=value) for key, value in record.headers]
    expected = pb.Record(timestamp_ms=5, key=b"", value=b"", headers=headers)
    assert received(record, text=False) == expected
    expected.headers[0].value_text, expected.headers[1].value_text = "a", ""
    assert received(record, text=True) == expected


@given(records, st.booleans())
@example(Record(0, 5, None, None, (("name", None),)), True)
def test_a_received_record_can_be_published_again(record: Record, text: bool) -> None:
    message = received(record, text=text)
    for form in FORMS.values():
        assert stored(form.read(pb.Record, form.write(message))) == record
    assert message.ByteSize() <= plain_records.encoded_size(record, text=text)
