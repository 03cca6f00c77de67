"""Lines give the records of a clean file, however they were saved, and the format of records keeps every byte."""

import asyncio
import codecs
import re
import subprocess
import threading
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cli import lines as reading
from ottla.cli.kafka.console_producer import LineMessageReader
from ottla.cli.line_formats import PlainLines, RecordLines, unescaped
from ottla.cli.lines import LineSplitter
from ottla.client.errors import ClientError
from ottla.client.json_records import JsonRecord, encode
from ottla.client.records import ConsumerRecord
from tests.support.timeouts import LIMIT_S

SAVED = {"utf-8": b"", "utf_8": codecs.BOM_UTF8, "utf-16-le": codecs.BOM_UTF16_LE, "utf-16-be": codecs.BOM_UTF16_BE}
DATA = st.none() | st.binary() | st.text().map(str.encode)
RECORDS = st.builds(
    ConsumerRecord,
    st.just("orders"),
    st.integers(0, 9),
    st.integers(0, 2**63 - 1),
    st.integers(-(2**63), 2**63 - 1),
    DATA,
    DATA,
    st.lists(st.tuples(st.text(), DATA), max_size=3).map(tuple),
)


def split(data, chunk_bytes=1 << 20, max_bytes=1 << 20):
    splitter = LineSplitter("orders.txt", max_bytes)
    chunks = [data[start : start + chunk_bytes] for start in range(0, len(data), chunk_bytes)]
    return [line for chunk in (*chunks, b"") for line in splitter.split(chunk)]


@given(st.lists(RECORDS, max_size=4), st.sampled_from([*SAVED]), st.sampled_from(["\n", "\r\n"]), st.integers(1, 200))
def test_an_export_is_read_exactly_however_it_was_saved(records, encoding, ending, chunk_bytes):
    data = SAVED[encoding] + ending.join(encode(record).decode() for record in records).encode(encoding)
    assert [RecordLines("other", keeps_partitions=True).parse(line) for line in split(data, chunk_bytes)] == [
        JsonRecord(each.topic, each.value, each.key, each.partition, each.timestamp_ms, each.headers)
        for each in records
    ]


@given(st.lists(st.binary().filter(lambda line: b"\n" not in line and line[-1:] != b"\r")), st.integers(1, 9))
def test_other_bytes_stay_as_they_are(lines, chunk_bytes):
    assert split(b"".join(line + b"\n" for line in [b"", *lines]), chunk_bytes) == [b"", *lines]


def test_a_short_first_line_is_not_held_back():
    assert LineSplitter("standard input", 100).split(b"a\n") == [b"a"]


@pytest.mark.parametrize(
    ("data", "message"),
    [(b"ok\n" + bytes(200), "line 2 of orders.txt is longer than 100 B"), (b"\xff\xfea\0\0\xd8a\0", "utf-16")],
)
def test_a_line_that_cannot_be_read_is_named(data, message):
    with pytest.raises(ClientError, match=message):
        split(data, 10, 100)


def test_a_tab_separates_and_an_empty_value_is_a_tombstone():
    plain = PlainLines(unescaped("\\t"), None, (), has_tombstones=True)
    assert [plain.parse(line)[1:3] for line in split(b"a\t1\r\nb\t\r\n")] == [(b"1", b"a"), (None, b"b")]


def test_a_typed_line_needs_only_a_value_and_keeps_its_digits():
    parse = RecordLines("orders", keeps_partitions=False).parse
    assert parse(b' {"value": {"price": 1.10, "id": 12345678901234567890123}, "partition": 3} ') == JsonRecord(
        "orders", b'{"price":1.10,"id":12345678901234567890123}', partition=3
    )
    assert parse(b" \t") is None


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        (b'{"key":"a"}', "`value`"),
        (b'{"value":"a","masked":true}', "it is masked"),
        (b'{"value":{"base64":"?"}}', "base64"),
        (b'{"value":{"base64":7}}', "bytes-like"),
        (b'{"value":"caf\xe9"}', "UTF-8"),
        (b'{"value":"a","timestamp_ms":99999999999999999999}', "timestamp_ms"),
        pytest.param(b'{"value":' + b"[" * 100_000, "Stack overflow", id="deep"),
        (b'{"value":"a"}', "no partition"),
        (b"{", "jq -c"),
    ],
)
def test_a_bad_record_is_refused_with_its_cause(line, cause):
    with pytest.raises(ClientError, match=cause):
        RecordLines("orders", keeps_partitions=True).parse(line)


@pytest.mark.parametrize(
    ("properties", "line", "key", "value", "headers"),
    [
        ({"parse.key": "True ", "key.separator": ":"}, b"a:1", b"a", b"1", ()),
        ({"parse.key": "true", "parse.headers": "true", "ignore.error": "true"}, b"plain", None, b"plain", ()),
        ({"parse.headers": "true", "ignore.error": "true"}, b"h,\t1", None, b"1", (("h", None),)),
        ({"parse.headers": "true", "null.marker": "NIL"}, b"h:NIL,i:\tNIL", None, None, (("h", None), ("i", b""))),
        ({"parse.headers": "true", "null.marker": "NIL"}, b"NIL\t1", None, b"1", ()),
    ],
)
def test_the_console_producer_reads_lines_as_that_of_kafka(properties, line, key, value, headers):
    assert LineMessageReader(properties).parse(line) == JsonRecord("", value, key, headers=headers)


@pytest.mark.needs("jq")
@pytest.mark.parametrize(
    "line",
    [
        b'{"partition":1,"tstype":"create","ts":5,"headers":["h","1","i",null],"key":"k","payload":"v"}',
        b'{"key":"k","value":"v","headers":[{"key":"h","value":"1"},{"key":"i"}],"timestamp":5,"partition":1}',
    ],
    ids=["kcat", "rpk"],
)
def test_the_export_of_another_program_is_refused_with_a_command_that_converts_it(line):
    parse = RecordLines("orders", keeps_partitions=True).parse
    with pytest.raises(ClientError, match="convert it with") as refusal:
        parse(line)
    command = ["jq", "-c", re.search(r"`jq -c '(.*)'`", str(refusal.value))[1]]
    converted = subprocess.run(command, input=line, capture_output=True, check=True).stdout
    assert parse(converted) == JsonRecord("orders", b"v", b"k", 1, 5, (("h", b"1"), ("i", None)))


async def test_an_error_of_standard_input_is_raised(monkeypatch):
    monkeypatch.setattr(reading, "_input", lambda: Mock(side_effect=IsADirectoryError))
    with pytest.raises(IsADirectoryError):
        await anext(reading.lines())


def test_the_thread_of_standard_input_is_silent_when_a_command_ends_early(monkeypatch):
    read, errors = threading.Semaphore(0), []
    monkeypatch.setattr(reading, "_input", lambda: lambda: read.release() or b"line\n")
    monkeypatch.setattr(threading, "excepthook", errors.append)

    async def take_one():
        # Without a name, the generator would be closed at once, perhaps before the thread has filled its queue.
        lines = reading.lines()
        assert await anext(lines) == [b"line"]
        for _ in range(3):
            await asyncio.to_thread(read.acquire)

    asyncio.run(take_one())
    for thread in threading.enumerate():
        if thread.name == "standard input":
            thread.join(LIMIT_S)
            assert not thread.is_alive()
    assert not errors
