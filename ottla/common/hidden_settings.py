"""Keeps the values of `--set` out of the command line, which `ps` shows to all users. Any of them may be a secret.

They travel in the environment, which only the same user can read. Linux and macOS have no common way to change a
command line, so a process that was started with values replaces itself.
"""

import os
import sys
from collections.abc import Sequence

_VARIABLE = "_OTTLA_SET_{}"
"""By the place of its argument, counted from the end: the interpreter's arguments precede those of the program."""


def without_values(command: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return the arguments and the environment with which to start a command of Ottla."""
    arguments, environment = list(command), dict(os.environ)
    for place in range(1 - len(command), 0):
        option = "--set=" if command[place].startswith("--set=") else ""
        key, equals, _ = command[place].removeprefix(option).partition("=")
        if equals and (option or command[place - 1] == "--set"):
            arguments[place], environment[_VARIABLE.format(-place)] = option + key, command[place]
    return arguments, environment


def hide_values() -> None:
    """Continue with a command line that has no values, and with all of them in `sys.argv`."""
    arguments, environment = without_values([sys.executable, *sys.orig_argv[1:]])
    # A program that has called this one with other arguments must not start again.
    is_own = sys.orig_argv[len(sys.orig_argv) - len(sys.argv) + 1 :] == sys.argv[1:]
    if is_own and arguments[1:] != sys.orig_argv[1:] and sys.platform != "win32":
        os.execve(sys.executable, arguments, environment)
    for place in range(1 - len(sys.argv), 0):
        sys.argv[place] = os.environ.pop(_VARIABLE.format(-place), sys.argv[place])
