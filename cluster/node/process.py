"""Runs one node as this process, from reading its settings to its exit code."""

import asyncio
import gc
import os
import signal
import sys
import traceback
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from ottla.errors import OttlaError
from ottla.node_log import get_logger
from ottla.storage.errors import REPLACE_DIRECTORY, LogDamagedError, UnreadableFileError

if TYPE_CHECKING:
    from ottla.cluster.node.platform import SupervisedPlatform

log = get_logger("node")


def load_modules() -> None:
    """Import everything that a node needs. A process that forks nodes does this once for all of them."""
    # Loaded modules are never garbage.
    gc.disable()
    try:
        import uvloop  # noqa: F401

        import ottla.cluster.event_loop.garbage
        import ottla.cluster.listeners.http.connection
        import ottla.cluster.logging.setup
        import ottla.cluster.node.killable_process
        import ottla.cluster.node.node
        import ottla.storage.real_disk  # noqa: F401
    finally:
        gc.enable()


def run_node(config: Path | None, assignments: Sequence[str], platform: "SupervisedPlatform | None" = None) -> NoReturn:
    """Run a node until it is stopped, then end this process.

    config: the node's file. assignments: KEY=VALUE, which override the file and the environment. platform: replaces
    this host in chaos tests. Raises ConfigurationError, or OSError when the settings cannot be read.
    """
    from ottla.cluster.event_loop.garbage import collect_often, keep_pauses_short
    from ottla.cluster.event_loop.heap import return_free_pages, return_long_blocks
    from ottla.cluster.logging.setup import configure
    from ottla.cluster.settings.node_config import SettingsSources
    from ottla.concurrency import run_until_first_ends

    sources = SettingsSources(config, os.environ, assignments)
    settings = sources.load_config()
    configure(settings.log_level, settings.log_format)

    return_long_blocks()
    load_modules()
    import uvloop

    from ottla.cluster.node.killable_process import KillableProcess
    from ottla.cluster.node.node import Node

    async def main() -> None:
        process = KillableProcess(config, assignments)
        try:
            node = Node(settings, platform, process)
        except OttlaError as error:
            report(error, settings.log_format)
            _exit(1)
        loop = asyncio.get_running_loop()
        if node.security.tls_counters:
            loop.add_signal_handler(signal.SIGHUP, node.security.reload_soon, sources)

        def stop() -> None:
            process.is_stopping = True
            if not node.stop_on_signal():
                os._exit(1)

        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, stop)
        try:
            supervision = [] if platform is None else [platform.supervise(node.serving)]
            await run_until_first_ends(node.run_node(), collect_often(), return_free_pages(), *supervision)
        except Exception as error:  # noqa: BLE001 - any error is reported to the user
            report(error, settings.log_format)
            _exit(1)
        _exit(0)

    keep_pauses_short()
    uvloop.run(main())
    raise AssertionError("the process must end with its node")


def report(error: BaseException, log_format: str) -> None:
    """Report why the node ends: in the log if it has a machine-readable format, otherwise on standard error."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    expected = isinstance(error, OttlaError | OSError)
    reason = str(error) or type(error).__name__
    if isinstance(error, LogDamagedError | UnreadableFileError) and REPLACE_DIRECTORY not in reason:
        reason = f"{reason}. {REPLACE_DIRECTORY}"
    if log_format == "json":
        log.error("node exits", reason=reason, exc_info=None if expected else error)
    elif expected:
        print(f"ottla: {reason}", file=sys.stderr)
    else:
        traceback.print_exception(error)
        print(f"ottla: this is a bug of Ottla: {type(error).__name__}: {error}", file=sys.stderr)


def _exit(exit_code: int) -> NoReturn:
    """End the process without the interpreter's cleanup, which may wait forever for the polling thread of grpc.aio.

    This is grpc #40989. Everything that must be on disk has been written.
    """
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(exit_code)
