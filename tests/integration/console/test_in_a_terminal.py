"""`ottla demo --web` keeps its cluster until Ctrl-C, and `ottla top` shows that cluster in a terminal."""

import json
import os
import pty
import re
import select
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.request import urlopen

import pytest

from ottla.test_cluster.waiting import ConditionWait
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

ORDINARY_SCREEN = re.escape("\x1b[?1049l")


class TerminalProgram(NamedTuple):
    process: subprocess.Popen[bytes]
    terminal: int

    def read_until(self, pattern: str) -> str:
        """Return the next text that matches."""
        seen, deadline_s = b"", time.monotonic() + LIMIT_S
        while not (found := re.search(pattern, seen.decode(errors="replace"))):
            assert time.monotonic() < deadline_s, seen[-2000:]
            if select.select([self.terminal], [], [], 0.1)[0]:
                seen += os.read(self.terminal, 1 << 16)
            else:
                assert self.process.poll() is None, seen[-2000:]
        return found[0]


@contextmanager
def in_terminal(folder: Path, *words: str) -> Iterator[TerminalProgram]:
    """Run a command. Its browser only prints the URL."""
    ours, theirs = pty.openpty()
    environment = {"TERM": "xterm", "COLUMNS": "200", "BROWSER": "echo opens %s", "TMPDIR": str(folder)}
    command = [sys.executable, "-m", "ottla", *words]
    with subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env=os.environ | environment) as process:
        try:
            yield TerminalProgram(process, ours)
        finally:
            process.terminate()
            os.close(ours)
            os.close(theirs)


def count_failovers(url: str) -> int:
    with urlopen(f"{url}/api/v1/failovers", timeout=LIMIT_S) as response:
        return len(json.load(response)["failovers"])


def test_the_demo_opens_its_failover_and_top_outlives_its_cluster(tmp_path: Path) -> None:
    with in_terminal(tmp_path, "demo", "--web", "--file", __file__) as demo:
        url = demo.read_until(r"(?<=opens )\S+(?=/failovers)")
        wait = ConditionWait("the console shows the failover", LIMIT_S)
        while not count_failovers(url):
            time.sleep(wait.pause_s)
            wait.record_obstacle("none")
        with in_terminal(tmp_path, "top", "--url", url) as top:
            top.read_until("All 3 nodes are up")
            demo.process.send_signal(signal.SIGINT)
            assert demo.process.wait(LIMIT_S) == 0
            top.read_until("These figures are stale")
            top.process.send_signal(signal.SIGINT)
            top.read_until(ORDINARY_SCREEN)
    assert list(tmp_path.glob("ottla-demo-*")) == []
