"""Starts, inspects and signals the process of a node. A process id is verified by its start time."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from enum import Enum
from functools import partial

import psutil

from ottla.cluster.node.pid_file import read_pid_file, start_stamp, write_pid_file
from ottla.common.commands import command_line
from ottla.common.hidden_settings import without_values
from ottla.local.errors import LocalClusterError
from ottla.local.forking import can_fork, fork_node
from ottla.local.layout import LocalNode

POLL_S = 0.02

# The nodes that this process has started. They must be polled, or they remain as zombies.
_children: dict[int, Callable[[], object]] = {}


class ProcessState(Enum):
    """The state of a node's process."""

    RUNNING = "running"
    PAUSED = "paused"
    STOPPED = "stopped"


def start(node: LocalNode, settings: Sequence[str] = ()) -> int:
    """Start a node, and return its process id.

    Raises LocalClusterError if it is already running.

    Args:
        settings: KEY=VALUE, which override its file.
    """
    if state(node) is not ProcessState.STOPPED:
        raise LocalClusterError(f"node {node.node_id} is already running (process {pid(node)})")
    settings = [*node.identity_overrides(), *settings]
    if can_fork():
        process_id = fork_node(node.config, node.log, settings)
        _children[process_id] = partial(os.waitpid, process_id, os.WNOHANG)
    else:
        process_id = _spawn(node, settings)
    write_pid_file(node.pid_file, process_id)
    return process_id


def _spawn(node: LocalNode, settings: Sequence[str]) -> int:
    arguments = [sys.executable, "-m", "ottla", "server", "--config", str(node.config)]
    for setting in settings:
        arguments += ["--set", setting]
    arguments, environment = without_values(arguments)
    with node.log.open("ab") as log:
        process = subprocess.Popen(
            arguments, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment, start_new_session=True
        )
    _children[process.pid] = process.poll
    return process.pid


def pid(node: LocalNode) -> int | None:
    """Return the id of a node's running process, if any."""
    if (recorded := read_pid_file(node.pid_file)) is None:
        return None
    process_id, stamp = recorded
    alive = start_stamp(process_id) == stamp and not has_ended(process_id)
    if not alive and (reap := _children.pop(process_id, None)):
        reap()
    return process_id if alive else None


def state(node: LocalNode) -> ProcessState:
    """Return the state of a node's process."""
    process_id = pid(node)
    if process_id is None:
        return ProcessState.STOPPED
    return ProcessState.PAUSED if _is_paused(process_id) else ProcessState.RUNNING


def send(node: LocalNode, signal_number: signal.Signals) -> int:
    """Send a signal, and return the process id. Raises LocalClusterError if there is no process."""
    process_id = pid(node)
    if process_id is None:
        raise LocalClusterError(
            f"node {node.node_id} is not running; start it with "
            f"`{command_line('ottla local start {} --dir {}', node.node_id, node.folder)}`"
        )
    os.kill(process_id, signal_number)
    return process_id


def wait_gone(node: LocalNode, timeout_s: float) -> bool:
    """Wait for the end of a node's process. Return whether it has ended."""
    deadline_s = time.perf_counter() + timeout_s
    while state(node) is not ProcessState.STOPPED:
        if time.perf_counter() > deadline_s:
            return False
        time.sleep(POLL_S)
    return True


def last_lines(node: LocalNode, count: int = 5) -> str:
    """Return the last lines of a node's log."""
    try:
        return "\n".join(node.log.read_text(encoding="utf-8", errors="replace").splitlines()[-count:])
    except FileNotFoundError:
        return ""


def has_ended(process_id: int) -> bool:
    """Return whether a process has ended completely. While its first thread is a zombie, others may still hold its
    files and the lock of its directory.
    """
    try:
        process = psutil.Process(process_id)
        status = process.status()
        return status == psutil.STATUS_DEAD or (status == psutil.STATUS_ZOMBIE and process.num_threads() <= 1)
    except psutil.NoSuchProcess, psutil.AccessDenied:
        # macOS does not count the threads of a zombie.
        return True


def _is_paused(process_id: int) -> bool:
    try:
        return psutil.Process(process_id).status() in (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP)
    except psutil.NoSuchProcess:
        return False
