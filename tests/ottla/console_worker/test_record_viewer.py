"""Keys and values of all formats, and hostile ones, become text that is safe to show."""

import asyncio
import base64
import json
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest
from google.protobuf import any_pb2, descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.type_pb2 import Option
from hypothesis import given, settings
from hypothesis import strategies as st

from ottla.client.records import ConsumerRecord
from ottla.cluster.console.worker_protocol import WorkerSettings
from ottla.cluster.settings.masking_rules import MaskingRule
from ottla.console_worker.messages.payloads import DECODED_BYTES_MAX, ChosenFormat, decode_payload
from ottla.console_worker.messages.record_viewer import PREVIEW, PayloadView, RecordViewer
from ottla.console_worker.messages.registry_formats import FAILURES_MAX
from ottla.payloads.registry import SchemaRegistry
from ottla.payloads.schemas import framed
from tests.ottla.payloads import messages
from tests.ottla.payloads.registry_server import RegistryServer, registry


def record_of(value: bytes | None) -> ConsumerRecord:
    return ConsumerRecord("orders", 0, 0, 0, None, value, ())


def shown(value: bytes | None, chosen: ChosenFormat = "auto", url: str = "") -> PayloadView:
    viewer = RecordViewer(WorkerSettings(schema_registry_url=url))
    return asyncio.run(viewer.view_record(record_of(value), PREVIEW, chosen)).value


@pytest.fixture
def server() -> Iterator[RegistryServer]:
    with registry() as server:
        yield server


@pytest.mark.parametrize(
    ("value", "chosen", "found", "text"),
    [
        (None, "auto", "null", ""),
        (b"", "auto", "text", ""),
        (b"[12345678901234567890123, 0.10]", "auto", "json", "[12345678901234567890123, 0.10]"),
        (b'{"a": 1', "auto", "text", '{"a": 1'),
        (b'"\\ud800"', "auto", "text", '"\\ud800"'),
        ("<b>\u202e</b>".encode(), "auto", "text", "<b>\u202e</b>"),
        (b"caf\xe9", "auto", "hex", "63 61 66 e9"),
        (b"caf\xe9", "text", "text", "caf\ufffd"),
        (b"{}", "hex", "hex", "7b 7d"),
        (msgspec.msgpack.encode({1: 2**64 - 1, "b": b"x"}), "auto", "msgpack", '{"1":18446744073709551615,"b":"eA=="}'),
        (b"\x05", "msgpack", "msgpack", "5"),
        (b"\xdd\xff\xff\xff\xff", "auto", "hex", "dd ff ff ff ff"),
        (b"\x81\x91\x01\x02", "auto", "hex", "81 91 01 02"),
    ],
)
def test_the_format_is_detected_or_chosen(value: bytes | None, chosen: ChosenFormat, found: str, text: str) -> None:
    view = shown(value, chosen)
    assert (view.format, view.text) == (found, text)


def test_a_value_that_is_not_of_the_chosen_format_says_why() -> None:
    assert "JSON is malformed" in shown(b"hello", "json").note
    assert "console.schema.registry.url" in shown(framed(7, b"x")).note


def test_long_values_are_cut_and_huge_ones_are_not_decoded() -> None:
    view = shown(b"[" + b"0," * DECODED_BYTES_MAX + b"0]")
    assert (view.format, len(view.text), view.is_cut) == ("text", PREVIEW.value, True)
    view = shown(b"\xff" * 1000)
    assert view.is_cut
    assert set(view.text.split(" ")) == {"ff"}


def test_nesting_of_any_depth_is_shown() -> None:
    limit = sys.getrecursionlimit()
    for depth in (*range(limit - 150, limit + 1), 200_000):
        for value in (b"[" * depth + b"]" * depth, b"\x91" * depth + b"\x01"):
            assert decode_payload(value, "auto", {}).as_text()


@settings(max_examples=200)
@given(st.binary(max_size=40), st.sampled_from([b"", b"\x81", b"\x92", b"\x91\xd6\xff", b"\x91\xc7", b'["']))
def test_any_bytes_can_be_shown(data: bytes, start: bytes) -> None:
    assert msgspec.json.encode(decode_payload(start + data, "auto", {}).as_text())


def test_values_with_a_registered_schema_are_decoded(server: RegistryServer) -> None:
    fields = [
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "n", "type": "long"},
    ]
    schemas = SchemaRegistry(server.url)
    order = messages.Order(customer="Ann", price={"cents": 5})
    cases = [
        (
            schemas.avro({"type": "record", "name": "A", "fields": fields}),
            {"at": datetime(2026, 1, 2, tzinfo=UTC), "n": 2**62},
        ),
        (schemas.json(dict[str, int]), {"n": 1}),
        (schemas.protobuf(messages.Order), order),
        (schemas.protobuf(messages.Parcel), messages.Parcel(grams=3)),
        (schemas.protobuf(Option), Option(name="imports any.proto")),
    ]

    async def encode_all() -> list[bytes]:
        return [await encoder.encode(f"topic-{number}", each) or b"" for number, (encoder, each) in enumerate(cases)]

    values = asyncio.run(encode_all())
    server.users.add("ann:secret")
    url = server.url.replace("//", "//ann:secret@")
    assert [(view.format, json.loads(view.text)) for view in (shown(each, url=url) for each in values)] == [
        ("avro", {"at": "2026-01-02T00:00:00Z", "n": 2**62}),
        ("json", {"n": 1}),
        ("protobuf", {"customer": "Ann", "price": {"cents": 5, "currency": ""}}),
        ("protobuf", {"grams": 3}),
        ("protobuf", {"name": "imports any.proto"}),
    ]
    assert "does not match" in shown(values[2][:-1], url=url).note
    refused = shown(values[0], url=server.url.replace("//", "//ann:mistaken@")).note
    assert "401" in refused
    assert "mistaken" not in refused


def test_maps_and_optional_fields_are_decoded_as_karapace_describes_them(server: RegistryServer) -> None:
    schema = descriptor_pb2.FileDescriptorProto(syntax="proto3")
    fields = schema.message_type.add(name="Stock").field
    fields.add(name="by_size", number=1, type_name="map<string, int32>", label="LABEL_OPTIONAL")
    fields.add(name="parts", number=2, type_name="map<int32, Stock>", label="LABEL_OPTIONAL")
    for number, name in (3, "zero"), (4, "unset"):
        fields.add(name=name, number=number, type="TYPE_INT32", label="LABEL_OPTIONAL", proto3_optional=True)
    text = base64.b64encode(schema.SerializeToString()).decode()
    number = server.register("stock", {"schemaType": "PROTOBUF", "schema": text})
    view = shown(framed(number, b"\0\x0a\x05\x0a\x01k\x10\x07\x18\0"), url=server.url)
    assert json.loads(view.text) == {"by_size": {"k": 7}, "parts": {}, "zero": 0}


def test_values_that_only_seem_to_have_schemas_cause_few_lookups(server: RegistryServer) -> None:
    async def view_all() -> None:
        viewer = RecordViewer(WorkerSettings(schema_registry_url=server.url))
        for number in range(1, 200):
            assert (await viewer.view_record(record_of(framed(number // 2 + 1, b"x")))).value.format == "hex"

    asyncio.run(view_all())
    assert len(server.requests) == FAILURES_MAX


@pytest.mark.parametrize(
    "url",
    [
        "ann:hunter@127.0.0.1:1",
        "ann:hunter@127.0.0.1:1//x",
        *(f"http://ann:{each}@127.0.0.1:1" for each in ("1/hunter", "hunter/x", "hunter#x", "hunter?x", "[hunter]")),
    ],
)
def test_a_malformed_registry_url_does_not_show_its_password_to_readers(url: str) -> None:
    note = shown(framed(7, b"x"), url=url).note
    assert "is not an address of a schema registry" in note
    assert "hunter" not in note


@pytest.mark.parametrize("rule", [MaskingRule("*", fields=("card",)), MaskingRule("*", patterns=("4111",))])
def test_masking_hides_the_bytes_fields_of_protobuf(server: RegistryServer, rule: MaskingRule) -> None:
    schema = descriptor_pb2.FileDescriptorProto(name="note.proto", dependency=["google/protobuf/any.proto"])
    fields = schema.message_type.add(name="Note").field
    fields.add(name="title", number=1, type="TYPE_STRING")
    fields.add(name="parts", number=2, type="TYPE_BYTES", label="LABEL_REPEATED")
    fields.add(name="more", number=3, type="TYPE_MESSAGE", type_name=".google.protobuf.Any")
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(any_pb2.DESCRIPTOR.serialized_pb)
    pool.AddSerializedFile(schema.SerializeToString())
    kind: Any = message_factory.GetMessageClass(pool.FindMessageTypeByName("Note"))
    note = kind(title="open", parts=[b'{"card": "4111"}'])
    note.more.Pack(kind(parts=[b"card 4111"]))

    async def view_note() -> str:
        value = await SchemaRegistry(server.url).protobuf(kind).encode("orders", note)
        viewer = RecordViewer(WorkerSettings(masking_rules=[rule], schema_registry_url=server.url))
        return (await viewer.view_record(record_of(value))).value.text

    found = json.loads(asyncio.run(view_note()))
    assert (found["title"], found["parts"], found["more"]["parts"]) == ("open", ["***"], ["***"])
