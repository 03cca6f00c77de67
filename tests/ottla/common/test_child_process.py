"""Child processes, and the pauses between their restarts."""

import asyncio
import signal
import socket
import sys

import pytest

from ottla.common.child_process import ChildProcess, RestartBackoff

IGNORES_SIGTERM = "import os, signal; signal.signal(signal.SIGTERM, signal.SIG_IGN); os.write(0, b'.'); os.read(0, 1)"


def test_a_process_that_ignores_sigterm_is_killed_after_the_grace_period() -> None:
    async def run(process: ChildProcess) -> None:
        process.exit_code().cancel()
        assert not await process.stop(signal.SIGTERM, 0)
        assert (await process.exit_code(), process.was_stopped) == (-signal.SIGKILL, True)

    process = ChildProcess.spawn("-c", IGNORES_SIGTERM)
    with process.connection:
        assert process.connection.recv(1) == b"."
        asyncio.run(run(process))


async def test_a_process_that_has_ended_by_itself_does_not_count_as_stopped() -> None:
    process = ChildProcess.spawn("-c", "import sys; sys.stdin.read(); sys.exit(3)")
    process.connection.close()
    assert await process.exit_code() == 3
    assert await process.stop(signal.SIGTERM)
    assert not process.was_stopped


def test_a_failed_start_closes_its_sockets(monkeypatch: pytest.MonkeyPatch) -> None:
    pair = socket.socketpair()
    monkeypatch.setattr(socket, "socketpair", lambda: pair)
    monkeypatch.setattr(sys, "executable", "/missing")
    with pytest.raises(FileNotFoundError):
        ChildProcess.spawn()
    assert [end.fileno() for end in pair] == [-1, -1]


def test_pauses_grow_until_a_process_has_run_for_long_enough() -> None:
    backoff = RestartBackoff((1, 5), reset_s=60)
    assert [backoff.note_failure(now_s) for now_s in (0, 2, 66, 131)] == [1, 5, 5, 1]
