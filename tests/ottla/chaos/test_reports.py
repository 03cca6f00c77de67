"""`ottla chaos check`, and the files that it writes."""

import json
import re
import xml.etree.ElementTree as ET
from pathlib import Path

import pytest
from typer.testing import CliRunner

from ottla.chaos.history import FaultInjected, HistoryEvent, PartitionObserved, encode_events
from ottla.cli.main.program import app
from tests.ottla.chaos.histories import GOOD, SENDS, final, send


def check(events: list[HistoryEvent], out: Path) -> int:
    (out / "history").write_bytes(encode_events(events))
    return CliRunner().invoke(app, f"chaos check {out}/history --out {out}", catch_exceptions=False).exit_code


@pytest.mark.parametrize(
    ("events", "code", "result", "failures", "errors"),
    [(GOOD, 0, "pass", "0", "0"), ([*GOOD, send(4, "3\0")], 1, "fail", "1", "0"), ([], 3, "inconclusive", "0", "1")],
)
def test_all_outputs_give_the_same_verdict(
    events: list[HistoryEvent], code: int, result: str, failures: str, errors: str, tmp_path: Path
) -> None:
    assert check(events, tmp_path) == code
    assert json.loads((tmp_path / "verdict.json").read_bytes())["result"] == result
    suite = ET.parse(tmp_path / "junit.xml").getroot()[0]
    assert (suite.get("failures"), suite.get("errors")) == (failures, errors)
    assert f"<h1>{result.capitalize()}:" in (tmp_path / "report.html").read_text(encoding="utf-8")


def test_the_page_shows_failovers_escapes_values_and_links_only_to_itself(tmp_path: Path) -> None:
    leaders = [PartitionObserved(0, 0, 1, 0, (1, 2), (1, 2)), PartitionObserved(5.5, 0, 2, 1, (2,), (1, 2))]
    fault = FaultInjected(6, 4, "kill", "leader:0", (1,), "no response")
    check([*SENDS, *leaders, fault, send(4, "3<script>", took=2), *final("0a 1b 2c")], tmp_path)
    page = (tmp_path / "report.html").read_text(encoding="utf-8").replace("\N{NO-BREAK SPACE}", " ")
    text = re.sub("<.*?>", "", page)
    assert "2.00 s for p on partition 0, after fault #1 kill on node 1 (leader of partition 0)" in text
    assert "<td>new leader of partition 0: node 1 → 2</td><td>1.50" in page
    assert "<td>all in sync</td><td>never</td>" in page
    assert "<td>0</td><td>node 1 left</td><td>2</td>" in page
    assert "<script" not in page
    links = set(re.findall(r'(?:href|src)="#?(.*?)"', page))
    assert links == {"fault-1", "anomaly-1", "longest"}
    assert set(re.findall(r' id="(.*?)"', page)) == links | set(re.findall(r"url\(#?(.*?)\)", page))


def test_an_invalid_history_is_a_usage_error_and_not_a_failed_test(tmp_path: Path) -> None:
    (tmp_path / "history").write_bytes(encode_events(SENDS) + b'{"type": "send"}')
    result = CliRunner().invoke(app, f"chaos check {tmp_path}/history")
    assert result.exit_code == 2
    assert "line 4" in result.stderr
