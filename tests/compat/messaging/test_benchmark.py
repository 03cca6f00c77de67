"""Runs the benchmarks of the messaging API. The load generator of most is built on the Go example."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks.interfaces.__main__ import CASES
from tests.compat.clients.programs import BUILD_S
from tests.support.tracked import ROOT

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("go", "linux")]


def test_each_api_of_the_benchmark_runs(tmp_path: Path) -> None:
    loads = {"publish-1", "atomic-conditional-64", "get-64", "streams-64", "pipeline", "batching", "kafka-6"}
    file = tmp_path / "measurements.json"
    command = [sys.executable, "-m", "benchmarks.publish", *loads, "--runs=1", "--seconds=0.5", f"--json={file}"]
    table = subprocess.check_output(command, cwd=ROOT, encoding="utf-8", timeout=BUILD_S)
    rows = [row for row in json.loads(file.read_text("utf-8")) if row["system"] == "Ottla"]
    assert {row["load"] for row in rows if row["records_per_s"]} == loads
    assert table.count("| Ottla |") == len(loads)


def test_the_benchmark_of_the_first_get_runs() -> None:
    command = [sys.executable, "-m", "benchmarks.first_get", "--runs=1", "--keys=5000"]
    output = subprocess.check_output(command, cwd=ROOT, encoding="utf-8", timeout=BUILD_S)
    assert output.splitlines()[-1].startswith("| until `Get` answers |")


def test_the_benchmark_of_overload_runs() -> None:
    command = [sys.executable, "-m", "benchmarks.overload", "5", "--seconds=2"]
    table = subprocess.check_output(command, cwd=ROOT, encoding="utf-8", timeout=BUILD_S)
    assert table.splitlines()[-1].startswith("| 5 |")


def test_each_load_of_readers_runs() -> None:
    command = [sys.executable, "-m", "benchmarks.read", "--runs=1", "--scale=0.1"]
    tables = subprocess.check_output(command, cwd=ROOT, encoding="utf-8", timeout=BUILD_S)
    assert (tables.count("| `Read` |"), tables.count("| `Consume` |")) == (3, 2)


def test_each_load_of_workers_runs() -> None:
    command = [sys.executable, "-m", "benchmarks.workers", "--runs=1", "--scale=0.1"]
    tables = subprocess.check_output(command, cwd=ROOT, encoding="utf-8", timeout=BUILD_S)
    assert (tables.count("| `Pull` |"), tables.count("| `Consume` |")) == (2, 2)
    assert tables.count("| `Consume` with the default window |") == 1


def test_each_row_of_the_interfaces_runs() -> None:
    command = [sys.executable, "-m", "benchmarks.interfaces", "--runs=1", "--scale=0.02"]
    table = subprocess.check_output(command, cwd=ROOT, encoding="utf-8", timeout=BUILD_S)
    rows = {tuple(line.split(" | ")[:2]) for line in table.splitlines()}
    assert rows >= {(f"| {case.operation}", case.interface) for case in CASES if case.interface != "kcat"}
