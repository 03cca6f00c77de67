"""A Protobuf value is stored and shown as it was meant, or it is refused."""

import json

import msgspec
import pytest
from google.protobuf import json_format
from hypothesis import given
from hypothesis import strategies as st

from ottla.cli.protobuf_values import ProtobufValues
from ottla.client.errors import ClientError
from ottla.console_worker.messages.cel_filter import CelFilter
from ottla.payloads import json_to_protobuf
from ottla.payloads.errors import PayloadError
from ottla.payloads.protobuf_files import read_message_types
from tests.needs import only_with

ALL = """syntax = "proto2";
import "google/protobuf/any.proto";
import "google/protobuf/duration.proto";
import "google/protobuf/field_mask.proto";
import "google/protobuf/struct.proto";
import "google/protobuf/timestamp.proto";
import "google/protobuf/wrappers.proto";
message All {
  enum Color { RED = 0; BLUE = 1; }
  optional bytes data = 1;
  optional int64 id = 2;
  optional string text = 3;
  optional float short = 4;
  optional double long = 5;
  optional uint64 serial_number = 6;
  optional Color color = 7;
  optional bool flag = 8;
  repeated sint32 numbers = 9;
  repeated string texts = 10;
  repeated All parts = 11;
  map<int64, bytes> files = 12;
  map<bool, All> sides = 13;
  oneof payment { string card = 14; string account = 15; }
  optional google.protobuf.Any detail = 16;
  optional google.protobuf.Value free = 17;
  optional google.protobuf.Timestamp at = 18;
  optional google.protobuf.Duration lasts = 19;
  optional google.protobuf.FieldMask mask = 20;
  optional google.protobuf.BytesValue wrapped = 21;
  optional google.protobuf.Int64Value count = 22;
  extensions 100 to 199;
}
extend All { optional bytes note = 100; repeated int32 marks = 101; }
"""


@pytest.fixture(scope="module")
def kind(tmp_path_factory):
    path = tmp_path_factory.mktemp("all") / "all.proto"
    path.write_text(ALL)
    return read_message_types(path).find_message("All")


def shown(kind, value, parse_int=int):
    content = json.loads(msgspec.json.encode(kind.decode(value).content), parse_int=parse_int)
    return {name: field for name, field in content.items() if field not in ([], {})}


texts, int64 = st.text(max_size=4), st.integers(-(2**63), 2**63 - 1)
base64 = st.sampled_from(["", "YQ", "YQ==", "-_8", "+/8="])
free = st.recursive(
    st.none() | st.booleans() | texts | st.integers(-9, 9) | st.floats(allow_nan=False, allow_infinity=False),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(texts, inner, max_size=2),
    max_leaves=4,
)
SCALARS = {
    "data": base64 | st.none(),
    "id": int64 | int64.map(str),
    "text": texts,
    "short": st.floats(width=32, allow_nan=False, allow_infinity=False) | st.just("-Infinity"),
    "long": st.floats(allow_nan=False, allow_infinity=False) | st.just("1.5"),
    "serialNumber": st.integers(0, 2**64 - 1),
    "color": st.sampled_from(["RED", "BLUE", 1]),
    "flag": st.booleans(),
    "numbers": st.lists(st.integers(-9, 9), max_size=2),
    "files": st.dictionaries(int64.map(str), base64, max_size=2),
    "card": texts,
    "free": free,
    "at": st.just("2026-01-31T12:00:00.5+01:00"),
    "lasts": st.just("-1.5s"),
    "mask": st.just("user.displayName,photo"),
    "wrapped": base64,
    "count": int64,
    "[note]": base64,
    "[marks]": st.just([1, 2]),
}
flat = st.fixed_dictionaries({}, optional=SCALARS)
details = st.sampled_from(
    [{}, {"@type": "x/All", "id": 2**60, "data": "YQ"}, {"@type": "x/google.protobuf.Duration", "value": "2s"}]
)
nested = {"parts": st.lists(flat, max_size=2), "sides": st.dictionaries(st.just("true"), flat), "detail": details}


@given(st.fixed_dictionaries({}, optional=SCALARS | nested))
def test_json_means_what_it_means_to_protobuf_and_survives_a_program_with_doubles(kind, document):
    value, parse = kind.encode(json.dumps(document)), kind._class.FromString
    assert parse(value) == json_format.ParseDict(
        document, kind._class(), descriptor_pool=kind._class.DESCRIPTOR.file.pool
    )
    assert parse(kind.encode(msgspec.json.encode(kind.decode(value).content))) == parse(value)
    numbers = {"id", "serial_number", "count"}
    rounded = {name: field for name, field in shown(kind, value, float).items() if name in numbers}
    assert shown(kind, kind.encode(json.dumps(rounded))) == {name: shown(kind, value)[name] for name in rounded}


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('{"data": "hello, world!"}', "All.data cannot be hello, world!: bytes must be in base64"),
        ('{"data": "Привет"}', "base64"),
        ('{"files": {"1": "a b"}}', "base64"),
        ('{"wrapped": "a b"}', "base64"),
        ('{"[note]": "a b"}', "base64"),
        ('{"detail": {"@type": "x/All", "parts": [{"data": "a b"}]}}', r"All.detail.parts\[0\].data cannot be"),
        ('{"detail": {"@type": "x/Paid"}}', "x/Paid, which the schema lacks"),
        ('{"detail": {"id": 1}}', "@type"),
        ('{"id": 9007199254740993.5}', "use an integer"),
        ('{"id": "1_000"}', "use an integer"),
        ('{"id": true}', "use an integer"),
        ('{"id": 1e999999999}', "out of range"),
        ('{"id": 9223372036854775808}', "out of range"),
        ('{"short": "1e39"}', "out of range"),
        ('{"long": 1e400}', "out of range"),
        ('{"long": true}', "use a number"),
        ('{"long": NaN}', "NaN needs quotes"),
        ('{"color": 0.9}', "use one of RED, BLUE"),
        ('{"color": 7}', "use one of RED, BLUE"),
        ('{"flag": "true"}', "without quotes"),
        ('{"text": "\\ud83d"}', "half of a surrogate pair"),
        ('{"numbers": [1, null]}', r"numbers\[1\] cannot be null"),
        ('{"files": {"1": "", "01": ""}}', "the same number"),
        ('{"serialNumber": 1, "serial_number": 2}', "takes only one"),
        ('{"card": "a", "account": "b"}', "takes only one"),
        ('{"free": {"id": 9007199254740993}}', "would round it"),
        ('{"parts": [""]}', "must be an object"),
        ('{"at": "2026-01-31"}', "use a time such as"),
        pytest.param('{"parts": [' * 101 + "]}" * 101, "more than 100 levels", id="deep"),
    ],
)
def test_json_that_would_change_is_refused(kind, text, cause):
    with pytest.raises(PayloadError, match=cause):
        kind.encode(text)


@pytest.mark.parametrize(
    ("number", "expected"),
    [
        (str(2**53), 2**53),
        ("1700000000123456768", "1700000000123456768"),
        (str(-(2**63)), str(-(2**63))),
        ("9007199254740993.0", "9007199254740993"),
        ('"9.007199254740993e15"', "9007199254740993"),
    ],
)
def test_integers_are_exact_and_large_ones_have_quotes(kind, number, expected):
    assert shown(kind, kind.encode(f'{{"id": {number}}}')) == {"id": expected}


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (b"\x1a\x04caf\xe9", {"text": {"base64": "Y2Fm6Q=="}}),
        (b"\x52\x01a\x52\x01\xe9\x52\x01b", {"texts": ["a", {"base64": "6Q=="}, "b"]}),
        (b"\x25\xff\xff\x7f\x7f", {"short": 3.4028235e38}),
        (b"\x25\xcd\xcc\xcc\x3d", {"short": 0.1}),
        (b"\x10\x05\x82\x01\x0b\x0a\x06x/Paid\x12\x01a", {"id": 5, "detail": {"@type": "x/Paid", "@base64": "YQ=="}}),
        (b"\x82\x01\x0a\x0a\x05x/All\x12\x01\xff", {"detail": {"@type": "x/All", "@base64": "/w=="}}),
    ],
    ids=["latin-1", "in a list", "largest float", "short float", "unknown any", "damaged any"],
)
def test_an_unusual_field_is_shown_and_imported_unchanged(kind, value, expected):
    assert shown(kind, value) == expected
    assert not kind.decode(value).has_unknown_fields
    assert kind.encode(json.dumps(expected)) == value


@only_with("cel-expr-python")
@pytest.mark.parametrize("number", ["5", "1700000000123456768", "1700000000123456769", "18446744073709551615u"])
def test_a_filter_sees_every_integer_as_a_number(kind, number):
    digits = number.removesuffix("u")
    content = kind.decode(kind.encode(json.dumps({"text": digits, "parts": [{"serial_number": digits}]}))).content
    expression = (
        f'value.parts[0].serial_number == {number} && value.parts[0].serial_number > 4 && value.text == "{digits}"'
    )
    assert CelFilter(expression).is_true_for({"value": content})


def test_a_value_with_a_schema_id_names_the_remedy(kind):
    with pytest.raises(PayloadError, match=r"schema id 7 .* console\.schema\.registry\.url"):
        kind.decode(b"\0\0\0\0\7\0\x10\x05")


def limited(kind, limit):
    values = ProtobufValues(kind)
    values.bytes_max = limit
    return values


@pytest.mark.parametrize(
    "document",
    [{"numbers": [1] * 10**5}, {"parts": [{"id": 1}] * 10**5}, {"files": dict.fromkeys(range(10**5), "")}],
    ids=["numbers", "messages", "map"],
)
def test_a_value_far_above_the_limit_is_not_converted(kind, document, monkeypatch):
    monkeypatch.setattr(json_to_protobuf, "_integer", pytest.fail)
    with pytest.raises(ClientError, match=r"more than 10000 bytes, .* max\.message\.bytes"):
        limited(kind, 10_000).encode(json.dumps(document).encode())


@given(st.fixed_dictionaries({}, optional=SCALARS | nested))
def test_a_value_at_the_limit_is_taken_however_long_its_json_is(kind, document):
    value = kind.encode(text := json.dumps(document))
    assert len(limited(kind, len(value)).encode(text.encode())) == len(value)
