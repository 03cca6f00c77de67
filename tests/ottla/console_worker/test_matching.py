"""The conditions of a search, and the lines of a download."""

import asyncio
import csv
import io
import json
import sys
from typing import Any

import pytest

from ottla.client import json_records
from ottla.client.errors import ClientError
from ottla.client.records import ConsumerRecord
from ottla.cluster.console.worker_protocol import WorkerSettings
from ottla.cluster.security.caller import THIS_BROKER
from ottla.console_worker.messages.cel_filter import CelFilterError
from ottla.console_worker.messages.record_files import CsvFile, DecodedFile, ExactFile
from ottla.console_worker.messages.record_matcher import RecordMatcher
from ottla.console_worker.messages.record_viewer import RecordViewer
from ottla.console_worker.messages.requests import MessageDownloadRequest, MessageSelection
from ottla.console_worker.messages.search_operations import DownloadRefusedError, MessageSearchOperations
from ottla.console_worker.messages.topic_scan import select_partitions
from tests.needs import only_with

WITH_CEL = only_with("cel-expr-python")
VIEWER = RecordViewer(WorkerSettings())
VALUE = b'{"id": 9007199254740993,\n "city": "K\\u00f6ln", "items": [{"n": 2}]}'
RECORD = ConsumerRecord("orders", 2, 17, 1000, b"eu-1", VALUE, (("source", b"Shop"), ("empty", None)))


def matcher_of(**conditions: Any) -> RecordMatcher:
    return RecordMatcher(MessageSelection(topic="orders", **conditions), VIEWER)


@pytest.mark.parametrize(
    ("name", "matching", "other"),
    [
        ("key", "eu-1", "eu"),
        ("text", "KÖLN", "Bonn"),
        ("text", "EU-", "us-"),
        ("text", "shop", "source"),
        ("header", "empty", "missing"),
        ("header", "source=Shop", "source=Sho"),
        pytest.param("filter", "value.id == 9007199254740993", "value.id == 9007199254740992", marks=WITH_CEL),
        pytest.param("filter", "value.items.exists(item, item.n > 1.5)", "has(value.total)", marks=WITH_CEL),
        pytest.param("filter", 'key.startsWith("eu") && headers.source == "Shop"', 'key.matches("^u")', marks=WITH_CEL),
        pytest.param("filter", "partition == 2 && offset == 17 && timestamp_ms == 1000", "offset < 17", marks=WITH_CEL),
    ],
)
def test_each_condition_selects(name: str, matching: str, other: str) -> None:
    assert [asyncio.run(matcher_of(**{name: each}).is_match(RECORD)) for each in (matching, other)] == [True, False]


@WITH_CEL
@pytest.mark.parametrize(
    "expression",
    ["size(key) == 3", "size(headers) == 2", "headers['a\\x00b'] == 'x\\x00y'", "value[0].s.endsWith('b')"],
)
def test_a_filter_sees_what_follows_a_zero_byte(expression: str) -> None:
    headers = ("a\0b", b"x\0y"), ("a\0c", None)
    record = RECORD._replace(key=b"\xff\0\xff", value=b'[{"s": "a\\u0000b"}]', headers=headers)
    assert asyncio.run(matcher_of(filter=expression).is_match(record))


@WITH_CEL
@pytest.mark.parametrize(
    ("expression", "reason"),
    [
        ("value.total > 1", "total"),
        ("value.id", "neither true nor false"),
        ("".join(f"{list(range(20))}.all({name}, " for name in "abcdefgh") + "true" + ")" * 8, "budget exceeded"),
    ],
    ids=["missing", "number", "endless"],
)
def test_a_filter_without_a_result_is_counted(expression: str, reason: str) -> None:
    matcher = matcher_of(filter=expression)
    assert not asyncio.run(matcher.is_match(RECORD))
    ((found, count),) = matcher.problems.filter_failures.items()
    assert (reason in found, count) == (True, 1)


@WITH_CEL
def test_each_skipped_record_has_its_own_reason() -> None:
    matcher = matcher_of(filter="value.id > 1")
    for value in (b'{"id": 99999999999999999999}', b"\xff\x00", b"\xff\x01", None):
        assert not asyncio.run(matcher.is_match(RECORD._replace(value=value)))
    large, binary, tombstone = matcher.problems.filter_failures
    assert list(matcher.problems.filter_failures.values()) == [1, 2, 1]
    assert ("binary" in large, "binary" in binary, "tombstone" in tombstone) == (False, True, True)


def test_a_filter_says_which_library_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "cel_expr_python", None)
    with pytest.raises(CelFilterError, match=r"need cel-expr-python.* Python 3\.14 or older"):
        matcher_of(filter="true")


@WITH_CEL
@pytest.mark.parametrize(
    "expression", ["value >", "total > 1", "__import__('os')", "(" * 400 + "1" + ")" * 400], ids=len
)
def test_an_invalid_filter_is_refused(expression: str) -> None:
    with pytest.raises(CelFilterError, match="the filter is invalid"):
        matcher_of(filter=expression)


def test_a_search_for_a_key_reads_all_partitions() -> None:
    assert select_partitions(MessageSelection(topic="t", key="a"), 3) == [0, 1, 2]


@pytest.mark.parametrize(
    ("value", "name"),
    [(VALUE, "json"), (b"\x80", "msgpack"), (b"\xff", "binary"), (None, "tombstone"), (b"", "text"), (b"null", "json")],
)
def test_a_download_has_the_bytes_and_a_view_names_their_format(value: bytes | None, name: str) -> None:
    record = RECORD._replace(value=value)
    imported = json_records.decode(ExactFile(VIEWER, "text").encode_line(record))
    assert (imported.key, imported.value, imported.headers) == (RECORD.key, value, RECORD.headers)
    (line,) = DecodedFile(VIEWER, "auto").encode_line(record).splitlines()
    (row,) = csv.reader(io.StringIO(CsvFile(VIEWER, "auto").encode_line(record).decode(), newline=""))
    assert json.loads(line)["value_format"] == row[-1] == name
    with pytest.raises(ClientError, match="key_format"):
        json_records.decode(line)


@pytest.mark.parametrize("text", ["=1+1", "+A1", "-A1", "@SUM(A1)", "\tx", "\r=1", '  =1",=2'])
def test_no_cell_is_a_formula(text: str) -> None:
    line = CsvFile(VIEWER, "auto").encode_line(RECORD._replace(key=text.encode(), value=text.encode()))
    (row,) = csv.reader(io.StringIO(line.decode(), newline=""))
    assert row[3:5] == ["'" + text] * 2


def test_downloads_can_be_switched_off() -> None:
    operations = MessageSearchOperations([], VIEWER, WorkerSettings(download_enable=False))
    with pytest.raises(DownloadRefusedError, match=r"console\.download\.enable"):
        asyncio.run(operations.download_messages(THIS_BROKER, MessageDownloadRequest(topic="t")))
