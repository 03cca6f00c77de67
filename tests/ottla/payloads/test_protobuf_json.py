"""Protobuf without a registry: the files, the conversion, the lines of the commands and the console's viewer."""

import asyncio
import io
import json

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from hypothesis import given
from hypothesis import strategies as st

from ottla.cli.line_formats import PlainLines, RecordLines
from ottla.cli.printing import Printer
from ottla.cli.protobuf_values import ProtobufValues
from ottla.cli.reading import Filter
from ottla.client import json_records
from ottla.client.errors import ClientError
from ottla.client.records import ConsumerRecord
from ottla.cluster.console.worker_protocol import WorkerSettings
from ottla.cluster.settings.masking_rules import MaskingRule
from ottla.console_worker.messages.record_files import DecodedFile, ExactFile
from ottla.console_worker.messages.record_viewer import RecordViewer
from ottla.payloads.errors import PayloadError
from ottla.payloads.protobuf_files import _compile, read_message_types
from ottla.retries.core.dead_letter_records import READ_FROM

SHOP = """syntax = "proto3";
package shop;
import "shop/money.proto";
import "google/protobuf/any.proto";
import "google/protobuf/timestamp.proto";
// für Anna
message Order {
  string card = 1;
  Money price = 2;
  bytes scan = 3;
  google.protobuf.Any extra = 4;
  google.protobuf.Timestamp at = 5;
}
"""
MONEY = 'syntax = "proto3"; package shop; message Money { int64 cents = 1; }'
ORDER = b"\x0a\x044111\x12\x02\x08\x05"
SHOWN = {"card": "4111", "price": {"cents": 5}, "scan": ""}
UNKNOWN = b"\x78\x01"


def field(number, data):
    return bytes([number << 3 | 2, len(data)]) + data


@pytest.fixture(scope="module")
def descriptor_set(tmp_path_factory):
    folder = tmp_path_factory.mktemp("my protos") / "shop"
    folder.mkdir()
    (folder / "order.proto").write_text(SHOP, "utf-16", newline="\r\n")
    (folder / "money.proto").write_text(MONEY)
    (folder / "shop.binpb").write_bytes(_compile(folder / "order.proto"))
    return folder / "shop.binpb"


@pytest.fixture(scope="module")
def order(descriptor_set):
    return read_message_types(descriptor_set).find_message("shop.Order")


def record_of(value, topic="orders", headers=()):
    return ConsumerRecord(topic, 0, 7, 0, None, value, headers)


def printed(order, form, *values):
    Printer(out := io.BytesIO(), form, ProtobufValues(order)).show([record_of(value) for value in values])
    return out.getvalue().splitlines()


@given(st.text(max_size=5), st.integers(-(2**63), 2**63 - 1), st.binary(max_size=5))
def test_an_export_is_imported_with_the_same_bytes(order, card, cents, scan):
    value = order.encode(json.dumps({"card": card, "price": {"cents": cents}})) + (field(3, scan) if scan else b"")
    lines = printed(order, "json", value, b"", None, b"\xff")
    parse = RecordLines("t", keeps_partitions=False, to_protobuf=ProtobufValues(order).encode).parse
    assert [parse(line).value for line in lines] == [value, b"", None, b"\xff"]


@pytest.mark.parametrize("value", [b"\xff", b"plain", field(1, b"\xff"), field(5, b"\x08" + b"\xff" * 8 + b"\x01")])
def test_a_value_that_does_not_decode_is_reported_and_shown_as_bytes(order, value, capsys):
    bad, good = map(json.loads, printed(order, "%v\\n", value, ORDER))
    assert (list(bad), good) == (["base64"], SHOWN)
    assert "orders-0@7 is shown as bytes" in capsys.readouterr().err


@pytest.mark.parametrize("value", [UNKNOWN, field(2, UNKNOWN), field(4, field(1, b"x/shop.Money") + field(2, UNKNOWN))])
def test_unknown_fields_are_marked_at_any_depth_and_not_lost_by_an_import(order, value, capsys):
    line, _ = printed(order, "json", value, value)
    assert capsys.readouterr().err.count("has fields that shop.Order lacks") == 1
    with pytest.raises(ClientError, match="export it without --proto"):
        RecordLines("t", keeps_partitions=False, to_protobuf=ProtobufValues(order).encode).parse(line)


def test_decoded_lines_are_not_imported_as_json(order):
    with pytest.raises(ClientError, match="add --proto"):
        RecordLines("t", keeps_partitions=False).parse(*printed(order, "json", ORDER))


@pytest.mark.parametrize("text", [b'{"crad": "1"}', b"[]", b'""', b"{", b'{"price": {"cents": 1.5}}', b"\xff"])
def test_json_that_is_not_the_message_is_refused(order, text):
    with pytest.raises(ClientError, match=r"not JSON for shop\.Order"):
        PlainLines(b"", None, (), has_tombstones=False, to_protobuf=ProtobufValues(order).encode).parse(text)


def test_grep_searches_the_json(order):
    matches = Filter(grep='"cents":5|plain', searched_text=ProtobufValues(order).searched_text)
    assert [matches(record_of(value)) for value in (ORDER, b"", None, b"plain")] == [True, False, False, True]


def test_mistakes_in_the_files_are_named(descriptor_set, tmp_path):
    with pytest.raises(PayloadError, match=r"no message 'order'; it has shop\.Order"):
        read_message_types(descriptor_set).find_message("order")
    files = FileDescriptorSet.FromString(descriptor_set.read_bytes()).file
    own = [file for file in reversed(files) if not file.name.startswith("google/")]
    (tmp_path / "set").write_bytes(FileDescriptorSet(file=own).SerializeToString())
    assert read_message_types(tmp_path / "set").find_message("shop.Order").encode(json.dumps(SHOWN)) == ORDER
    lacking = FileDescriptorSet(file=[FileDescriptorProto(name="a.proto", dependency=["b.proto"])])
    for name, data, cause in [
        ("set", lacking.SerializeToString(), "lacks b.proto.*--include_imports"),
        ("set", MONEY.encode(), "neither a .proto file nor a descriptor set"),
        ("a.proto", b"message {", r"a\.proto:1:\d+: Expected"),
    ]:
        (tmp_path / name).write_bytes(data)
        with pytest.raises(PayloadError, match=cause):
            read_message_types(tmp_path / name)


def write_files(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(f'syntax = "proto3"; {text}', "latin-1")


def test_an_import_elsewhere_needs_its_folder_and_the_error_says_so(tmp_path):
    files = {
        "deps/checks/a.proto": "message Rules {}",
        "proto/b.proto": 'import "checks/a.proto"; message B {} // Größe',
    }
    write_files(tmp_path, files)
    with pytest.raises(PayloadError, match=r"(?s)checks/a\.proto: File not found.*--proto-path"):
        read_message_types(tmp_path / "proto/b.proto")
    assert read_message_types(tmp_path / "proto/b.proto", roots=[tmp_path / "deps"]).find_message("B").name == "B"


def test_files_of_the_same_name_hide_no_import_and_may_be_given_together(tmp_path):
    files = {
        "common.proto": "message Money { int64 cents = 1; }",
        "billing/common.proto": 'import "common.proto"; message Line { Money price = 1; }',
        "billing/invoice.proto": 'import "billing/common.proto"; message Invoice { Line line = 1; }',
        "event.proto": 'import "google/protobuf/any.proto"; message Event { google.protobuf.Any detail = 1; }',
    }
    write_files(tmp_path, files)
    event = read_message_types(*(tmp_path / name for name in files)).find_message("Event")
    content = {"detail": {"@type": "x/Invoice", "line": {"price": {"cents": 5}}}}
    assert event.decode(event.encode(json.dumps(content))).content == content


def viewer_of(location, *rules):
    viewer = RecordViewer(WorkerSettings(masking_rules=list(rules), protobuf_descriptor_set=str(location)))
    asyncio.run(viewer.messages.use_names({"orders": "shop.Order"}))
    return viewer


def test_the_console_decodes_a_topic_its_dead_letters_and_its_downloads(descriptor_set):
    viewer = viewer_of(descriptor_set)
    for record in record_of(ORDER), record_of(ORDER, "g.dead-letters", ((READ_FROM, b"orders"),)):
        assert json.loads(viewer.decode_value(record, "auto").as_text()) == SHOWN
    assert viewer.decode_value(record_of(ORDER, "other"), "auto").format == "hex"
    assert "unknown fields" in viewer.decode_value(record_of(ORDER + UNKNOWN), "auto").note
    for value in ORDER, ORDER + UNKNOWN:
        assert json_records.decode(ExactFile(viewer, "auto").encode_line(record_of(value))).value == value
        view = json.loads(DecodedFile(viewer, "auto").encode_line(record_of(value)))
        assert (view["value"], "unknown_fields" in view) == (SHOWN, value != ORDER)


def test_a_large_number_is_masked_like_a_small_one(descriptor_set, order):
    viewer = viewer_of(descriptor_set, MaskingRule("orders", patterns=["^4111"]))
    value = order.encode('{"price": {"cents": "4111111111111111111"}}')
    assert viewer.decode_value(record_of(value), "auto").content["price"] == {"cents": "***"}


@pytest.mark.parametrize("rule", [MaskingRule("orders", fields=["card"]), MaskingRule("orders", patterns=["4111"])])
def test_masking_hides_what_does_not_decode(descriptor_set, rule):
    viewer = viewer_of(descriptor_set, rule)
    masked = viewer.decode_value(record_of(ORDER + field(3, b"4111") + field(9, b"4111")), "hex")
    assert masked.content == {"card": "***", "price": {"cents": 5}, "scan": "***"}
    for value in b"plain", b'{"a": 1}', ORDER[:-1]:
        assert viewer.decode_value(record_of(value), "auto").format == "hidden"
    assert viewer_of("", rule).decode_value(record_of(ORDER), "auto").format == "hidden"


def test_the_console_says_why_it_has_no_messages_and_reads_a_new_file(descriptor_set, tmp_path):
    assert "descriptor.set is not set" in viewer_of("").decode_value(record_of(ORDER), "auto").note
    viewer = viewer_of(tmp_path / "set")
    assert "cannot be read" in viewer.decode_value(record_of(ORDER), "auto").note
    (tmp_path / "set").write_bytes(descriptor_set.read_bytes())
    asyncio.run(viewer.messages.use_names({"orders": "shop.Order"}))
    assert viewer.decode_value(record_of(ORDER), "auto").format == "protobuf"
