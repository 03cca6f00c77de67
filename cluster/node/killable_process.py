"""Kills or pauses the process of this node for the console's lab."""

import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from ottla.cluster.node.pid_file import read_pid_file, start_stamp, write_pid_file
from ottla.common.hidden_settings import without_values

HELPER = (sys.executable, "-I", "-S", str(Path(__file__).with_name("lab_helper.py")))
KILLED = 128 + signal.SIGKILL


class KillableProcess:
    """The process of a node that was started with this file and these `--set` options; implements LabProcess."""

    def __init__(self, config: Path | None, assignments: Sequence[str]) -> None:
        self._config = config
        self._assignments = assignments
        self.is_stopping = False
        """Whether somebody has asked the node to stop, so that it must not start again."""
        self._pausing: subprocess.Popen[bytes] | None = None

    def kill_process(self, restart_after_s: float) -> None:
        """End the process without any cleanup. A container's restart policy starts the node again.

        A node of `ottla local` leaves a successor that waits and then becomes the node. The pid file names it from the
        beginning, so `ottla local down` also ends it while it waits.
        """
        pid_file = None if self._config is None or self.is_stopping else self._config.with_suffix(".pid")
        try:
            if pid_file and read_pid_file(pid_file) == (os.getpid(), start_stamp(os.getpid())):
                node = [sys.executable, "-m", "ottla", "server", "--config", str(self._config)]
                node += [part for assignment in self._assignments for part in ("--set", assignment)]
                command, environment = without_values([*HELPER, "start", str(restart_after_s), *node])
                write_pid_file(pid_file, subprocess.Popen(command, env=environment, start_new_session=True).pid)
        finally:
            # Unlike SIGKILL, this also works for the first process of a container.
            os._exit(KILLED)

    def pause_process(self, duration_s: float) -> None:
        """Have a helper send SIGSTOP, and later SIGCONT."""
        if self._pausing is not None:
            # This closes the input of the previous helper, and reaps it.
            self._pausing.communicate()
        command = [*HELPER, "pause", str(duration_s), str(os.getpid())]
        self._pausing = subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True)
