"""Prints a verdict."""

from pathlib import Path

from ottla.chaos.checkers.verdict import EXIT_CODES, judge_history
from ottla.chaos.history import History
from ottla.chaos.report.files import PAGE, write_reports
from ottla.cli import common


def judge_and_report(history: History, out: Path | None, *, json: bool) -> int:
    """Judge a history, write the reports to `out`, print the verdict, and return the exit code."""
    with common.waiting("checking the history"):
        verdict = judge_history(history)
        if out is not None:
            write_reports(out, history, verdict)
    lines = [f"{verdict.result.upper()}: {verdict.explanation}"]
    if verdict.longest_gap is not None:
        lines.append(f"Longest downtime: {verdict.longest_gap}.")
    lines += [f"Warning: {warning}" for warning in verdict.warnings]
    if out is not None:
        lines.append(f"Report: {out / PAGE}")
    common.report(json, verdict, *lines)
    return EXIT_CODES[verdict.result]
