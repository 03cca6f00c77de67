"""HTTP bodies follow protobuf's JSON mapping; anything else is rejected."""

import asyncio
import json
from contextlib import suppress
from typing import Any

import pytest
from google.protobuf import json_format
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.limits import item_limits
from ottla.cluster.limits.item_limits import TooManyItemsError, check_json, check_proto
from ottla.cluster.limits.request_decoding import decode_request
from ottla.cluster.listeners.http.message_formats import FORMS
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb

JSON, PROTO = FORMS["application/json"], FORMS["application/proto"]

texts = st.text(max_size=5)
records = st.builds(
    log_pb2.Record,
    offset=st.integers(-(2**63), 2**63 - 1),
    key=st.none() | st.binary(max_size=5),
    value=st.none() | st.binary(max_size=5),
    key_text=texts,
    value_text=texts,
    headers=st.lists(st.builds(log_pb2.Header, key=texts, value=st.binary(max_size=5)), max_size=2),
)
requests = st.builds(
    pb.PublishRequest,
    topic=texts,
    records=st.lists(records, max_size=3),
    partition=st.none() | st.integers(-5, 5),
    delay_ms=st.integers(0, 5),
)


@given(requests, st.booleans())
def test_protobuf_output_can_be_parsed(request: pb.PublishRequest, proto_names: bool) -> None:
    written = json_format.MessageToJson(request, preserving_proto_field_name=proto_names)
    assert JSON.read(pb.PublishRequest, written.encode()) == request
    assert JSON.read(pb.PublishRequest, JSON.write(request)) == request
    assert PROTO.read(pb.PublishRequest, PROTO.write(request)) == request


def test_other_fields_are_read_as_protobuf_reads_them() -> None:
    wanted = {"topic": None, "deliverAt": "2026-12-23T12:00:00.5Z", "delayMs": "7"}
    found = JSON.read(pb.PublishRequest, json.dumps(wanted).encode())
    assert found == json_format.ParseDict(wanted, pb.PublishRequest())
    pulled = JSON.read(pb.PullRequest, b'{"topics":["a","b"],"text":true}')
    assert pulled == pb.PullRequest(topics=["a", "b"], text=True)
    settled = b'{"ack":["x"],"nack":[{"ackId":"y","reject":true}]}'
    assert JSON.read(pb.AcknowledgeRequest, settled).nack[0].reject


values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=9),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from([*pb.PublishRequest.DESCRIPTOR.fields_by_name, *log_pb2.Record.DESCRIPTOR.fields_by_name])
            | st.text(max_size=3),
            inner,
            max_size=4,
        )
    ),
)


@given(values.map(json.dumps).map(str.encode) | st.binary(max_size=60))
def test_any_input_is_parsed_or_rejected(body: bytes) -> None:
    for form in (JSON, PROTO):
        with suppress(OttlaError):
            form.read(pb.PublishRequest, body)


@pytest.mark.parametrize(
    ("body", "said"),
    [
        ({"records": [{}, {"key_txt": "a"}]}, "PublishRequest.records[1] has no field key_txt"),
        ({"records": [{"value": "it is text"}]}, "base64"),
        ({"records": [{"value": '{"a":1}'}]}, "base64"),
        ({"records": {"valueText": "a"}}, "a list is needed"),
        ({"records": ["a"]}, "PublishRequest.records[0] must be an object"),
        ({"records": [None]}, "PublishRequest.records[0] must be an object"),
        ({"topic": 5}, "PublishRequest.topic cannot be 5"),
        ({"topic": "\ud800"}, "PublishRequest.topic cannot be \\ud800"),
        ({"\ud800": 5}, "no field \\ud800"),
        ({"partition": "1" * 1000}, "PublishRequest.partition"),
        ([], "PublishRequest must be an object"),
    ],
)
def test_a_mistake_is_named(body: Any, said: str) -> None:
    with pytest.raises(InvalidRequestError) as caught:
        JSON.read(pb.PublishRequest, json.dumps(body).encode())
    assert said in str(caught.value)


def test_a_field_that_is_there_twice_is_a_mistake() -> None:
    with pytest.raises(InvalidRequestError, match="duplicate field"):
        JSON.read(pb.PublishRequest, b'{"topic":"a","topic":"b"}')


def test_json_is_utf_8_and_nothing_else() -> None:
    """The size check does not understand other encodings."""
    with pytest.raises(InvalidRequestError, match="not valid JSON"):
        JSON.read(pb.PublishRequest, '{"topic":"a"}'.encode("utf-16-le"))


def test_string_contents_do_not_count_as_items(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(item_limits, "ITEMS_MAX", 5)
    check_json(json.dumps({"a": '[[[,,,{{{"' * 9, "b\\": ["\\", '\\"']}).encode())
    for body in (b"[0,0,0,0,0,0]", b"[[[[[[", rb'{"\\":[{},{},{}]}', b'["","","","","",""]'):
        with pytest.raises(TooManyItemsError):
            check_json(body)


def test_items_are_counted_however_deep(monkeypatch: pytest.MonkeyPatch) -> None:
    header = log_pb2.Header(key="a")
    request = pb.PublishRequest(topic="t", records=[log_pb2.Record(headers=[header] * 4)] * 2)
    monkeypatch.setattr(item_limits, "PROTO_ITEMS_MAX", 10)
    check_proto(request.SerializeToString(), pb.PublishRequest)
    monkeypatch.setattr(item_limits, "PROTO_ITEMS_MAX", 9)
    with pytest.raises(TooManyItemsError):
        check_proto(request.SerializeToString(), pb.PublishRequest)


def test_json_names_do_not_depend_on_the_locale() -> None:
    """Protobuf derives the names with C's `toupper`, which turns `ack_id` into `ackid` in a Turkish locale."""
    file = FileDescriptorProto.FromString(pb.DESCRIPTOR.serialized_pb)
    names = {each.name: each.json_name for kind in file.message_type for each in kind.field if "_i" in each.name}
    assert names == {"ack_id": "ackId", "instance_id": "instanceId", "request_id": "requestId"}


async def test_other_tasks_run_while_the_items_of_a_grpc_request_are_counted() -> None:
    request, has_run = pb.PublishRequest(topic="t"), asyncio.Event()
    request.records.add()
    asyncio.get_running_loop().call_soon(has_run.set)
    with pytest.raises(TooManyItemsError):
        await decode_request(pb.PublishRequest, request.SerializeToString() * 200_000)
    assert has_run.is_set()
