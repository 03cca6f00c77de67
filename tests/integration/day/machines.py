"""The processes of examples/shop, each with a log of its own."""

import asyncio
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT

EXAMPLE = ROOT / "examples" / "shop"
WORKERS = 2
STARTED = re.compile(r"process (\d+) serves group")
NEW_FIELD = "    cents: int\n", "    cents: int\n    voucher: str\n"
"""The bad release's edit to billing.py: no order has this field."""


def release(folder: Path, *, bad: bool = False) -> Path:
    """Copy the example's code to a new folder."""
    shutil.copytree(EXAMPLE, folder)
    if bad:
        billing = folder / "billing.py"
        code = billing.read_text(encoding="utf-8")
        assert code.count(NEW_FIELD[0]) == 1
        billing.write_text(code.replace(*NEW_FIELD), encoding="utf-8")
    return folder


class Program:
    """A process that writes to a log."""

    def __init__(self, words: Sequence[str], release: Path, log: Path, environment: Mapping[str, str]) -> None:
        self.log = log
        with log.open("ab") as output:
            self.process = subprocess.Popen(
                [sys.executable, *words],
                cwd=release,
                env={**os.environ, **environment, "PYTHONUNBUFFERED": "1"},
                stdout=output,
                stderr=output,
            )

    @property
    def text(self) -> str:
        """Return its log."""
        return self.log.read_text(encoding="utf-8", errors="replace")

    def kill(self) -> None:
        """End it without a warning."""
        self.process.kill()
        self.process.wait()

    async def stop(self, limit_s: float) -> int:
        """Let it finish. Returns its exit code."""
        self.process.terminate()
        return await asyncio.to_thread(self.process.wait, limit_s)


class Machine(Program):
    """Runs billing with `ottla run`."""

    def __init__(self, name: str, release: Path, log: Path, environment: Mapping[str, str]) -> None:
        super().__init__(["-m", "ottla", "run", "billing:app", "--workers", str(WORKERS)], release, log, environment)
        self.name = name
        self.was_killed = self.was_disturbed = False
        """Whether somebody has killed it, and whether one of its processes was killed or frozen. `ottla run` may then
        report a failure when it stops.
        """

    def workers(self) -> list[int]:
        """Return the ids of the workers that live."""
        return [each for each in map(int, STARTED.findall(self.text)) if _parent(each) == self.process.pid]

    def signal_worker(self, worker: int, number: signal.Signals) -> None:
        """Send a signal to one of its workers."""
        if worker in self.workers():
            os.kill(worker, number)

    async def ready(self) -> None:
        """Wait until all of its workers have started."""
        async with asyncio.timeout(LIMIT_S):
            while len(self.workers()) < WORKERS and not self.was_killed:
                assert self.process.poll() is None, self.text[-3000:]
                await asyncio.sleep(0.1)


def _parent(process: int) -> int:
    """Return the id of the process that started this one, or 0 if it has ended."""
    try:
        state, parent = Path(f"/proc/{process}/stat").read_text(encoding="ascii").rpartition(")")[2].split()[:2]
    except FileNotFoundError, ProcessLookupError:
        return 0
    return 0 if state in "ZX" else int(parent)
