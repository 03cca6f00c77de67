"""Forks nodes from this process, which has already imported everything: a node then needs 0.2 s of CPU time instead of
1.3 s.

A forked node is independent: it has its own session, log and process title, and no file, terminal or lock of the
parent. A fork is safe only while the process has one thread (gRPC has more while a channel is open), and never on
macOS, whose libraries do not support it.
"""

import asyncio
import gc
import io
import os
import signal
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn


def can_fork() -> bool:
    """Return whether this process may be forked: on Linux, with one thread and without a running event loop."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return sys.platform == "linux" and len(os.listdir("/proc/self/task")) == 1
    return False


def fork_node(config: Path, log: Path, extra: Sequence[str]) -> int:
    """Start a node that logs to `log`, and return its process id.

    Args:
        extra: Further `--set` options of `ottla server`.
    """
    from ottla.cluster.node.process import load_modules

    load_modules(to_fork=True)
    for stream in (sys.stdout, sys.stderr):
        stream.flush()
    with log.open("ab") as output:
        # Ctrl-C must not reach a node that does not have its own session yet.
        before = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM))
        # Garbage collection writes to objects, and pages that are written to are no longer shared.
        gc.freeze()
        try:
            pid = os.fork()
            if pid == 0:
                _become_node(config, output.fileno(), extra, before)
        finally:
            gc.unfreeze()
            signal.pthread_sigmask(signal.SIG_SETMASK, before)
    return pid


def _become_node(config: Path, output: int, extra: Sequence[str], signals: set[int | signal.Signals]) -> NoReturn:
    """Run the node in the new process. Never returns, because no code of the parent may continue."""
    from ottla.cluster.node.process import report, run_node
    from ottla.common.process_title import set_title

    try:
        os.setsid()
        _replace_files(output)
        set_title(f"ottla {config.stem} {config.parent}")
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, signals)
        run_node(config, extra)
    except BaseException as error:  # noqa: BLE001 - the process ends here, whatever it is
        report(error, "text")
    finally:
        os._exit(1)


def _replace_files(output: int) -> None:
    """Close the parent's files, such as a pipe whose reader waits for its end, or a lock of a calling script.

    The file descriptors stay in use: an object of the parent that closes its file must not close a file of the node.
    """
    nothing = os.open(os.devnull, os.O_RDWR)
    os.dup2(output, 1)
    os.dup2(output, 2)
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        if descriptor not in (1, 2, nothing):
            try:
                os.dup2(nothing, descriptor, inheritable=False)
            except OSError:
                # The descriptor of the directory listing itself.
                continue
    sys.stdout, sys.stderr = map(_text, (1, 2))


def _text(descriptor: int) -> io.TextIOWrapper:
    """Open a file descriptor for line-buffered text."""
    raw = io.FileIO(descriptor, "w", closefd=False)
    return io.TextIOWrapper(io.BufferedWriter(raw), encoding="utf-8", errors="backslashreplace", line_buffering=True)
