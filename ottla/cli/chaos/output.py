"""Prints a verdict."""

from collections.abc import Iterator
from pathlib import Path

from ottla.chaos.checkers.services import ServiceOutcome
from ottla.chaos.checkers.verdict import EXIT_CODES, Verdict, judge_history
from ottla.chaos.history import History
from ottla.chaos.report.files import PAGE, write_reports
from ottla.cli import reports, waits

IDS_MAX = 10


def judge_and_report(history: History, out: Path | None, *, json: bool) -> int:
    """Judge a history, write the reports to `out`, print the verdict, and return the exit code."""
    with waits.waiting("checking the history"):
        verdict = judge_history(history)
        if out is not None:
            write_reports(out, history, verdict)
    lines = [f"{verdict.result.upper()}: {verdict.explanation}", *verdict.weak_settings]
    if verdict.service is not None:
        lines += _service_lines(verdict, verdict.service)
    elif verdict.longest_gap is not None:
        lines.append(f"Longest downtime: {verdict.longest_gap}. {verdict.longest_gap_note}".rstrip())
    lines += [f"Warning: {warning}" for warning in verdict.warnings]
    if out is not None:
        lines.append(f"Report: {out / PAGE}")
    reports.report(json, verdict, *lines)
    return EXIT_CODES[verdict.result]


def _service_lines(verdict: Verdict, service: ServiceOutcome) -> Iterator[str]:
    firsts = list({anomaly.name: anomaly for anomaly in reversed(verdict.anomalies)}.values())[::-1]
    if firsts and (ids := verdict.affected_ids(firsts[0].name, IDS_MAX)):
        yield ids
    if firsts and (causes := service.possible_causes.get(firsts[0].name)):
        yield from ("Likely causes:", *(f"  - {cause}" for cause in causes))
    for anomaly in firsts[1:]:
        yield f"Also {anomaly.name}: {anomaly.text}."
    if verdict.faults:
        yield service.figures()
