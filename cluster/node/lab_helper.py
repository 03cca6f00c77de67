"""Acts for a node that cannot: `lab_helper.py pause SECONDS PID`, or `lab_helper.py start SECONDS COMMAND...`.

It imports nothing of Ottla, so that it starts in a few milliseconds.
"""

import os
import select
import signal
import sys
import time


def pause_parent(seconds: float, node: int) -> None:
    """Stop the node for a time. Standard input ends when the node does, and its id may then be given to another."""
    if os.getppid() == node:
        os.kill(node, signal.SIGSTOP)
        select.select([sys.stdin], [], [], seconds)
    if os.getppid() == node:
        os.kill(node, signal.SIGCONT)


def start_later(seconds: float, command: list[str]) -> None:
    """Wait, then become the command. The process keeps its id and its start time."""
    time.sleep(seconds)
    os.execv(command[0], command)


if __name__ == "__main__":
    if sys.argv[1] == "pause":
        pause_parent(float(sys.argv[2]), int(sys.argv[3]))
    else:
        start_later(float(sys.argv[2]), sys.argv[3:])
