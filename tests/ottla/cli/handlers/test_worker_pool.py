"""`ottla run` replaces processes that end or hang. The apps here never reach a cluster."""

import asyncio
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from ottla.cli.handlers.worker import LOADED, ExitCode
from ottla.cli.handlers.worker_pool import WorkerPool
from tests.support.timeouts import LIMIT_S

APP = """
import ctypes, os, pathlib, signal
import ottla

with open("starts", "a") as file:
    file.write("x")
start = len(pathlib.Path("starts").read_text())
app = ottla.App("billing", bootstrap="127.0.0.1:1")

@app.listen("orders")
async def handle() -> None: ...

"""


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current directory."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "starts").touch()
    return tmp_path


def starts(folder: Path, source: str, wanted: int) -> int:
    """Run a pool until it has started `wanted` processes or has ended. Returns how many it has started."""
    (folder / "service.py").write_text(APP + source)

    def count() -> int:
        return len((folder / "starts").read_text())

    async def work() -> None:
        pool = WorkerPool("service", 1)
        running = asyncio.create_task(pool.run())
        try:
            async with asyncio.timeout(LIMIT_S):
                while count() < wanted and not running.done():
                    await asyncio.wait([running], timeout=0.02)
        finally:
            pool.stop()
            pool.kill()
            await running

    asyncio.run(work())
    return count()


@pytest.mark.level("nightly")
def test_exit_code_2_does_not_end_the_pool_once_the_app_has_loaded(folder: Path) -> None:
    source = """
app.run = lambda: os._exit(2)
if start == 2:
    raise ConnectionError("the database is unavailable")
"""
    assert starts(folder, source, 3) >= 3


@pytest.mark.parametrize("source", ["1 / 0", "import ottla; app = ottla.App('idle')"], ids=["error", "no-handler"])
def test_an_app_that_has_never_loaded_ends_the_pool(folder: Path, source: str) -> None:
    (folder / "service.py").write_text(source)

    async def work() -> ExitCode:
        async with asyncio.timeout(LIMIT_S):
            return await WorkerPool("service", 2).run()

    assert asyncio.run(work()) is ExitCode.UNSERVABLE


async def test_a_stop_before_the_app_handles_signals_is_no_failure(folder: Path) -> None:
    (folder / "service.py").write_text(APP + "app.run = lambda: (pathlib.Path('loaded').touch(), signal.pause())")
    pool = WorkerPool("service", 1)
    running = asyncio.create_task(pool.run())
    try:
        async with asyncio.timeout(LIMIT_S):
            while not (folder / "loaded").exists() and not running.done():
                await asyncio.wait([running], timeout=0.02)
    finally:
        pool.stop()
    assert await running is ExitCode.OK


@pytest.mark.level("nightly")
def test_a_process_that_holds_the_gil_is_replaced(
    folder: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("ottla.cli.handlers.worker_pool.BLOCKED_MAX_S", 1.0)
    # Functions of a PyDLL do not release the GIL.
    assert starts(folder, "app.run = ctypes.PyDLL(None).pause", 2) >= 2
    assert "has not responded for 1 s and is killed" in capfd.readouterr().err


def test_a_process_stops_when_its_parent_ends_during_a_request(folder: Path) -> None:
    (folder / "service.py").write_text(APP + "app.run = signal.pause")
    ours, theirs = socket.socketpair()
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-m", "ottla.cli.handlers.worker", "service"], stdin=theirs.fileno()
        )
    try:
        with ours:
            ours.settimeout(LIMIT_S)
            assert ours.recv(1) == LOADED
            ours.shutdown(socket.SHUT_RD)
            ours.send(b"?")
        assert process.wait(LIMIT_S) == -signal.SIGTERM
    finally:
        process.kill()
        process.wait()
