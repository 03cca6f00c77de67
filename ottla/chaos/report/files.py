"""Writes the results of a test: report.html for people, verdict.json for programs, junit.xml for CI systems."""

from pathlib import Path
from xml.etree.ElementTree import Element, tostring

import msgspec

from ottla.chaos.checkers.verdict import Verdict
from ottla.chaos.history import History
from ottla.chaos.report.markup import add_element
from ottla.chaos.report.page import ReportPage

HISTORY, PAGE, VERDICT, JUNIT = "history.jsonl", "report.html", "verdict.json", "junit.xml"


def clear_reports(out: Path) -> None:
    """Create a directory, or remove an earlier verdict from it, so that a test that is killed does not seem to pass."""
    out.mkdir(parents=True, exist_ok=True)
    for name in (PAGE, VERDICT, JUNIT):
        (out / name).unlink(missing_ok=True)


def write_reports(out: Path, history: History, verdict: Verdict) -> None:
    """Write the three files into a directory. Raises OSError."""
    clear_reports(out)
    (out / PAGE).write_text(ReportPage(history, verdict).render_html(), encoding="utf-8")
    (out / VERDICT).write_bytes(msgspec.json.format(msgspec.json.encode(verdict)) + b"\n")
    (out / JUNIT).write_bytes(tostring(_junit(history, verdict), encoding="utf-8", xml_declaration=True))


def _junit(history: History, verdict: Verdict) -> Element:
    """Return a test case for each check, and one that has an error if the test is inconclusive."""
    root, name = Element("testsuites"), f"chaos.{history.run.scenario.name}"
    suite = add_element(root, "testsuite", name=name, time=history.end)
    for check, count in verdict.checks.items():
        case = add_element(suite, "testcase", classname=name, name=check)
        texts = [anomaly.text for anomaly in verdict.anomalies if anomaly.name == check]
        if count is None:
            add_element(case, "skipped", message="not exercised")
        elif count:
            add_element(case, "failure" if verdict.result == "fail" else "error", "\n".join(texts), message=texts[0])
    case = add_element(suite, "testcase", classname=name, name="conclusive")
    if verdict.result == "inconclusive":
        add_element(case, "error", message=verdict.explanation)
    for total, tag in {"tests": "testcase", "failures": "failure", "errors": "error", "skipped": "skipped"}.items():
        suite.set(total, str(len(list(suite.iter(tag)))))
    return root
