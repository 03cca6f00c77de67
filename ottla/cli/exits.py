"""Turns errors into one line on standard error and an exit code.

Exit codes: 0 success, 1 failure, 2 wrong usage, 130 interrupted. A command's help names any others.
"""

import errno
import os
import sys
import traceback
from collections.abc import Callable
from typing import NoReturn

import grpc.aio
import typer

from ottla.cli.terminal import echo, escape_controls
from ottla.client.errors import plain_reason
from ottla.errors import OttlaError, first_error


def guarded[T](work: Callable[[], T]) -> T:
    """Run some work, and exit if it fails. The program does this for every command."""
    try:
        return work()
    except (BaseExceptionGroup, OttlaError, grpc.aio.AioRpcError, KeyboardInterrupt, typer.Abort, OSError) as error:
        _exit_for(error)


def _exit_for(error: BaseException) -> NoReturn:
    error = first_error(error)
    if _is_interruption(error):
        raise typer.Exit(130)
    if _is_output_closed(error):
        # The reader of the output, such as `head`, has closed the pipe. Write nothing more, not even at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        raise typer.Exit(0)
    if isinstance(error, grpc.aio.AioRpcError):
        fail(plain_reason(error))
    if isinstance(error, OttlaError | OSError):
        fail(str(error) or type(error).__name__)
    raise error


def _is_output_closed(error: BaseException) -> bool:
    """Windows reports a closed pipe as EINVAL. That has other causes, too, so this tries to write a line feed."""
    if sys.platform == "win32" and isinstance(error, OSError) and error.errno == errno.EINVAL:
        try:
            os.write(sys.stdout.fileno(), b"\n")
        except OSError:
            return True
    return isinstance(error, BrokenPipeError)


def _is_interruption(error: BaseException) -> bool:
    """Return whether Ctrl-C has caused an error. An import or a clean-up that it interrupts may raise another one."""
    return isinstance(error, KeyboardInterrupt) or (
        error.__context__ is not None and _is_interruption(error.__context__)
    )


def report_error(error: Exception) -> int:
    """Report an unexpected error, and return the exit code."""
    try:
        _exit_for(error)
    except typer.Exit as end:
        return end.exit_code
    except Exception as bug:  # noqa: BLE001 - the last resort
        debug = os.environ.get("OTTLA_DEBUG")
        if debug:
            traceback.print_exception(bug)
        hint = "" if debug else "; set OTTLA_DEBUG=1 for a traceback"
        echo(f"ottla: this is a bug in Ottla: {type(bug).__name__}: {bug}{hint}", err=True)
        return 1


def fail(message: str) -> NoReturn:
    """Print one line on standard error, and exit with code 1."""
    echo(f"ottla: {message}", err=True)
    raise typer.Exit(1)


def fail_unless_confirmed(subject: str = "this") -> None:
    """Ask whether to continue. End the command unless the user agrees, also if there is no terminal to ask in."""
    if not sys.stdin.isatty():
        fail(f"{subject} needs confirmation, and standard input is not a terminal; use --yes")
    confirm("Continue?", "nothing was changed")


def may_ask(*, yes: bool) -> bool:
    """Return whether to ask before records are deleted. A script has no terminal, and is not asked."""
    return not yes and sys.stdin.isatty()


def confirm(question: str, otherwise: str) -> None:
    """Ask a question, and end the command unless the user agrees."""
    if not typer.confirm(escape_controls(question), err=True):
        fail(otherwise)
