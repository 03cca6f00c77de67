"""Commands in pipelines: closed pipes, slow writers and interrupts."""

import asyncio
import json
import os
import random
import subprocess
import sys
import time
from pathlib import Path

import pytest

from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.local.processes import ProcessState
from tests.ottla.cli.conftest import Ottla
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


@pytest.fixture
def free() -> str:
    """A base port for three nodes."""
    return str(free_base_port(3, random.Random()))


def _started(bootstrap: str, *words: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "ottla", *words],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, "OTTLA_BOOTSTRAP": bootstrap},
        start_new_session=True,
    )


@pytest.mark.parametrize("line", ["topics list", "topics describe", "topics list --json"])
def test_a_closed_pipe_is_not_a_failure(ottla: Ottla, cluster: LocalCluster, line: str) -> None:
    """`| head -1`."""
    ottla("topics create piped --if-not-exists")
    with _started(cluster.bootstrap, *line.split()) as command:
        command.stdout.close()
        assert command.wait(LIMIT_S) == 0, command.stderr and command.stderr.read()


@pytest.mark.parametrize("line", ["--help", "--version", "topics --help", "topics list --help"])
def test_a_help_text_that_nobody_reads_to_its_end_is_no_failure(line: str) -> None:
    with _started("", *line.split()) as command:
        command.stdout.close()
        assert command.wait(LIMIT_S) == 0, command.stderr and command.stderr.read()


@pytest.mark.parametrize(
    "line", ["consume", "consume --json", "kafka-console-consumer --bootstrap-server {kafka} --topic"]
)
def test_a_stream_ends_when_its_pipe_is_closed(ottla: Ottla, cluster: LocalCluster, line: str) -> None:
    """Like `| head -1`: the command would otherwise run forever."""
    ottla("topics create streamed --if-not-exists")
    lines = "".join(f"{number}\n" for number in range(1000))
    assert ottla("produce streamed", stdin=lines).code == 0
    words = line.format(kafka=cluster.nodes[0].kafka).split()
    with _started(cluster.bootstrap, *words, "streamed", "--from-beginning") as command:
        assert command.stdout.readline()
        command.stdout.close()
        # These records go to a closed pipe.
        assert ottla("produce streamed", stdin=lines).code == 0
        assert command.wait(LIMIT_S) == 0, command.stderr and command.stderr.read()


def test_streaming_produce_reports_each_record_and_stalls(ottla: Ottla, cluster: LocalCluster) -> None:
    ottla("topics create live --replica-assignment 4")
    with _started(cluster.bootstrap, "produce", "live", "--json") as command:
        assert command.stdin is not None
        assert command.stdout is not None
        assert command.stderr is not None
        command.stdin.write("one\n")
        command.stdin.flush()
        assert json.loads(command.stdout.readline())["offset"] == 0
        cluster.pause(4)
        try:
            command.stdin.write("two\n")
            command.stdin.flush()
            assert "waiting for acknowledgement" in command.stderr.readline()
        finally:
            cluster.resume(4)
        assert json.loads(command.stdout.readline())["offset"] == 1
        command.stdin.close()
        assert command.wait(LIMIT_S) == 0


def test_a_script_can_ask_whether_replicas_are_missing(ottla: Ottla, cluster: LocalCluster) -> None:
    ottla("topics create watched --replica-assignment 1:2:3")
    fine = ottla("topics describe watched --under-replicated --json")
    assert (fine.code, fine.facts) == (0, [])
    cluster.kill(3)
    try:
        deadline_s = time.monotonic() + LIMIT_S
        while (found := ottla("topics describe watched --under-replicated --json")).code == 0:
            assert time.monotonic() < deadline_s, "the dead replica counts as in sync"
        assert [each["name"] for each in found.facts] == ["watched"]
    finally:
        cluster.start(3)


def test_an_interrupted_start_leaves_no_node_running(
    tmp_path: Path, free: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = LocalCluster.init(tmp_path / "c", base_port=int(free))
    waits = asyncio.Event()

    async def forever(*_: object) -> None:
        waits.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(cluster, "wait_serving", forever)

    async def run() -> None:
        starting = asyncio.create_task(cluster.up())
        await waits.wait()
        assert {processes.state(node) for node in cluster.nodes} == {ProcessState.RUNNING}
        # Like asyncio.run on Ctrl-C.
        starting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await starting

    asyncio.run(run())
    assert {processes.state(node) for node in cluster.nodes} == {ProcessState.STOPPED}


def test_nothing_is_imported_before_ctrl_c_is_handled() -> None:
    """On a busy machine, half of the Ctrl-Cs in the first quarter of a second arrived during the import of `typing`."""
    look = "import sys; known = set(sys.modules); import ottla.__main__; print(*set(sys.modules) - known)"
    done = subprocess.run([sys.executable, "-c", look], capture_output=True, text=True, check=True)
    assert set(done.stdout.split()) == {"ottla", "ottla.__main__"}
