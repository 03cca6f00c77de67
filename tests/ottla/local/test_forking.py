"""Nodes that `ottla local up` forks are as independent of it as separately started programs."""

import os
import random
import select
import subprocess
import sys
from collections.abc import Iterator
from importlib.metadata import version
from pathlib import Path

import pytest

from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.support.timeouts import LIMIT_S


def local(*words: str, keeps: tuple[int, ...] = ()) -> subprocess.CompletedProcess[str]:
    """Run `ottla local`. It returns only once no process has its output open any more."""
    command = [sys.executable, "-m", "ottla", "local", *words]
    return subprocess.run(command, capture_output=True, text=True, pass_fds=keeps, timeout=LIMIT_S, check=False)


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    """The folder for a cluster, which is stopped after the test."""
    yield tmp_path / "c"
    LocalCluster(tmp_path / "c").down()


def title(pid: int) -> str:
    """The `ps` title."""
    return Path(f"/proc/{pid}/cmdline").read_text(encoding="utf-8").rstrip("\0")


@pytest.mark.level("nightly")
@pytest.mark.needs("linux")
def test_forked_nodes_keep_nothing_of_the_command_that_started_them(folder: Path) -> None:
    read_end, write_end = os.pipe()
    base_port = str(free_base_port(3, random.Random()))
    up = local("up", "--dir", str(folder), "--base-port", base_port, keeps=(write_end,))
    os.close(write_end)
    assert up.returncode == 0, up.stderr

    # As a script's lock or pipe that the command had inherited.
    assert select.select([read_end], [], [], LIMIT_S)[0], "a node has it open"
    assert os.read(read_end, 1) == b""
    os.close(read_end)

    nodes = LocalCluster(folder).nodes
    pids = [processes.pid(node) for node in nodes]
    assert None not in pids
    for node, pid in zip(nodes, pids, strict=True):
        assert pid is not None
        assert os.getsid(pid) == pid
        assert title(pid).startswith(f"ottla node{node.node_id} ")
        assert "serving" in processes.last_lines(node, 100)
        assert f"version={version('ottla')}" in processes.last_lines(node, 100)

    again = local("kill", "1", "--dir", str(folder)), local("start", "1", "--dir", str(folder))
    assert [done.returncode for done in again] == [0, 0], again
    assert [processes.pid(node) for node in nodes[1:]] == pids[1:]


@pytest.mark.level("nightly")
def test_a_node_that_cannot_start_says_why(folder: Path) -> None:
    folder.mkdir()
    (folder / "node1.toml").write_text('"listeners" = "GRPC://127.0.0.1"\n', encoding="utf-8")
    up = local("up", "--dir", str(folder))
    assert up.returncode == 1
    assert "node 1 exited during startup" in up.stderr
    assert "listeners" in up.stderr.partition("node1.log")[2]


ASK_CAN_FORK = """
import asyncio, threading
from ottla.local.forking import can_fork

async def in_a_loop():
    return can_fork()

print("at first", can_fork())
print("in a loop", asyncio.run(in_a_loop()))
threading.Thread(target=threading.Event().wait, daemon=True).start()
print("with a thread", can_fork())
"""


@pytest.mark.needs("linux")
def test_no_process_is_forked_that_has_an_event_loop_or_threads() -> None:
    """This needs a new process, because the process of the tests already has threads."""
    command = [sys.executable, "-c", ASK_CAN_FORK]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert done.stdout.splitlines() == ["at first True", "in a loop False", "with a thread False"], done.stderr
