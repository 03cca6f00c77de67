"""Runs benchmarks/old_logs.py with small logs."""

import subprocess
import sys

import pytest

from tests.support.tracked import ROOT

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("linux")]


def test_each_row_is_measured_for_a_new_log_and_an_old_one() -> None:
    sizes = "--megabytes=2", "--partitions=1", "--before-kill=500", "--commits=500", "--rounds=1"
    command = [sys.executable, "-m", "benchmarks.old_logs", *sizes]
    tables = subprocess.check_output(command, cwd=ROOT, encoding="utf-8", timeout=280)
    rows = "| start after", "| longest acknowledgement", "| failover", "| longest commit"
    assert [tables.count(row) for row in rows] == [2, 2, 1, 2]
