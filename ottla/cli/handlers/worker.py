"""A process that runs an app: `ottla run` itself, or one of its child processes."""

import logging
import os
import signal
import sys
import threading
from enum import IntEnum
from pathlib import Path

import msgspec

from ottla.app.app import App
from ottla.app.handlers.errors import AppError
from ottla.app.handlers.user_trace import user_trace
from ottla.cli.handlers.loading import NoAppError, load
from ottla.cli.terminal import echo
from ottla.common.child_process import parent_connection
from ottla.errors import OttlaError, first_error

log = logging.getLogger("ottla")

LOADED = b"1"
REPORT, STOP = b"?", b"!"
"""The requests of the parent process."""


class ExitCode(IntEnum):
    """The exit codes of `ottla run` and of its child processes."""

    OK = 0
    FAILED = 1
    """A failure that a restart may fix."""
    UNSERVABLE = 2
    """The app cannot be loaded, or has no handler."""


class ParentProcess:
    """The process of `ottla run`, which has started this one."""

    def __init__(self) -> None:
        self._connection = parent_connection()

    def loaded(self, app: App) -> None:
        """Report that the app is loaded, and then its state whenever the parent process asks for it. When that process
        ends for any reason, stop this process, too.
        """
        self._connection.send(LOADED)
        # This thread also answers while a handler blocks the event loop.
        threading.Thread(target=self._answer, args=[app], name="starter", daemon=True).start()

    def _answer(self, app: App) -> None:
        try:
            while request := self._connection.recv(1):
                if request == STOP:
                    signal.raise_signal(signal.SIGTERM)
                else:
                    self._connection.sendall(msgspec.json.encode(app.report()) + b"\n")
        except ConnectionError:
            log.info("the parent process has ended during a request")
        finally:
            # Without this thread, the process would not notice the end of its parent.
            signal.raise_signal(signal.SIGTERM)


def serve(target: str, parent: ParentProcess | None = None) -> ExitCode:
    """Run an app until SIGTERM or Ctrl-C. Errors are printed on standard error."""
    sys.path.insert(0, str(Path.cwd()))
    try:
        app = load(target)
    except NoAppError as error:
        echo(f"ottla: {error}", err=True)
        return ExitCode.UNSERVABLE
    except Exception as error:  # noqa: BLE001 - the app's module may raise anything
        print(user_trace(error), end="", file=sys.stderr)
        return ExitCode.UNSERVABLE
    try:
        app.check()
    except AppError as error:
        echo(f"ottla: {error}", err=True)
        return ExitCode.UNSERVABLE
    # This has no effect if the app's module has configured logging itself.
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)-7s %(name)s: %(message)s")
    if parent is not None:
        parent.loaded(app)
    log.info("process %d serves group %s", os.getpid(), app.group)
    try:
        app.run()
    except Exception as error:  # noqa: BLE001 - as above
        _print(first_error(error))
        return ExitCode.FAILED
    return ExitCode.OK


def _print(error: BaseException) -> None:
    if isinstance(error, OttlaError):
        echo(f"ottla: {error}", err=True)
    else:
        print(user_trace(error), end="", file=sys.stderr)


if __name__ == "__main__":
    sys.exit(serve(sys.argv[1], ParentProcess()))
