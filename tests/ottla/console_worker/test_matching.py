"""The conditions of a search, and the lines of a download."""

import asyncio
import csv
import io
import json
import sys
from typing import Any

import pytest

from ottla.client import json_records
from ottla.client.records import ConsumerRecord
from ottla.cluster.console.worker_protocol import WorkerSettings
from ottla.cluster.security.caller import THIS_BROKER
from ottla.console_worker.messages.cel_filter import CelFilterError
from ottla.console_worker.messages.record_files import CsvFile, JsonLinesFile
from ottla.console_worker.messages.record_matcher import RecordMatcher
from ottla.console_worker.messages.record_viewer import RecordViewer
from ottla.console_worker.messages.requests import MessageDownloadRequest, MessageSelection
from ottla.console_worker.messages.search_operations import DownloadRefusedError, MessageSearchOperations
from ottla.console_worker.messages.topic_scan import select_partitions
from ottla.records.key_partition import partition_for_key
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
    assert matcher.problems.filter_failures == 1
    assert reason in matcher.problems.filter_reason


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


def test_a_search_for_a_key_reads_one_partition_unless_all_are_wanted() -> None:
    assert select_partitions(MessageSelection(topic="t", key="a"), 9) == [partition_for_key(b"a", 9)]
    assert select_partitions(MessageSelection(topic="t", key="a", all_partitions=True), 3) == [0, 1, 2]


def test_json_lines_have_one_record_each_and_can_be_produced_again() -> None:
    (line,) = JsonLinesFile(VIEWER, "auto").encode_line(RECORD).splitlines()
    assert json.loads(line)["value"] == json.loads(VALUE)
    binary = json_records.decode(JsonLinesFile(VIEWER, "auto").encode_line(RECORD._replace(value=b"\xff\x00")))
    assert (binary.key, binary.value, binary.headers) == (RECORD.key, b"\xff\x00", RECORD.headers)


@pytest.mark.parametrize("text", ["=1+1", "+A1", "-A1", "@SUM(A1)", "\tx", "\r=1", '  =1",=2'])
def test_no_cell_is_a_formula(text: str) -> None:
    line = CsvFile(VIEWER, "auto").encode_line(RECORD._replace(key=text.encode(), value=text.encode()))
    (row,) = csv.reader(io.StringIO(line.decode(), newline=""))
    assert row[3:5] == ["'" + text] * 2


def test_downloads_can_be_switched_off() -> None:
    operations = MessageSearchOperations([], VIEWER, WorkerSettings(download_enable=False))
    with pytest.raises(DownloadRefusedError, match=r"console\.download\.enable"):
        asyncio.run(operations.download_messages(THIS_BROKER, MessageDownloadRequest(topic="t")))
