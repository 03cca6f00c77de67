"""`make reports`: runs the three chaos tests whose reports are the samples in docs/reports.

It needs Java, Maven, an idle machine and about five minutes.
"""

import argparse
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from unittest.mock import patch

from benchmarks.clusters import download_kafka, kafka_cluster
from ottla.chaos.report.files import PAGE, write_reports
from ottla.chaos.simulation import simulate_scenario
from ottla.cluster.replication.partition import Partition

TARGET = Path(__file__).parents[1] / "docs/reports"
ISOLATED_LEADER = """
name = "isolated-leader"
seconds = 12
workload = { partitions = 2, rate = 10, groups = [["grpc", "kafka"]] }
faults = [{ kinds = ["isolate", "kill"], roles = ["leader"], seconds = 3 }]
"""
HOOKS = {
    "kill": "kill -KILL $(cat {node}.pid)",
    "pause": "kill -STOP $(cat {node}.pid)",
    "resume": "kill -CONT $(cat {node}.pid)",
    "start": "sh start-{node}.sh",
}
"""The report shows them, so they name files relative to the test's folder."""


def _run_failover(folder: Path, *options: str) -> None:
    """Raise CalledProcessError unless the test passes."""
    command = sys.executable, "-m", "ottla", "chaos", "run", "failover", "--seed", "1", "--out", "report"
    subprocess.run([*command, *options], cwd=folder, check=True)


def _ottla_with_a_bug(folder: Path) -> None:
    """The leader acknowledges records without waiting for its followers."""
    with patch.object(Partition, "committed", lambda *_: None):
        result = simulate_scenario(ISOLATED_LEADER)
    assert result.verdict.checks["lost-write"], "the test has missed the bug"
    write_reports(folder / "report", result.history, result.verdict)


def _apache_kafka(folder: Path) -> None:
    with closing(kafka_cluster(download_kafka(folder / "jars"), folder, 3)) as cluster:
        cluster.start()
        for (node_id, command), pid in zip(cluster.commands.items(), cluster.pids, strict=True):
            (folder / f"{node_id}.pid").write_text(f"{pid}")
            start = f"{shlex.join(command)} >>{cluster.log_file(node_id).name} 2>&1 &\n"
            (folder / f"start-{node_id}.sh").write_text(f"{start}echo $! >{node_id}.pid\n")
        hooks = (f"--hook={action}={command}" for action, command in HOOKS.items())
        try:
            _run_failover(folder, "--yes", "--bootstrap", cluster.addresses, *hooks)
        finally:
            # The cluster does not know the processes that a hook has started.
            for pid in {int(file.read_text()) for file in folder.glob("*.pid")} - set(cluster.pids):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)


REPORTS: dict[str, Callable[[Path], None]] = {
    "ottla": _run_failover,
    "ottla-with-a-bug": _ottla_with_a_bug,
    "apache-kafka": _apache_kafka,
}


def main() -> None:
    """Run the tests one after the other, and copy their reports."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", choices=REPORTS, help="the default is all")
    parser.add_argument("--out", type=Path, default=TARGET)
    options = parser.parse_args()
    for name in options.names or REPORTS:
        # The folder of a test that does not pass stays, for its report and logs.
        folder = Path(tempfile.mkdtemp(prefix="ottla-report-"))
        sys.stdout.write(f"{name} runs in {folder}\n")
        REPORTS[name](folder)
        shutil.copy(folder / "report" / PAGE, options.out / f"{name}.html")
        shutil.rmtree(folder)


if __name__ == "__main__":
    main()
