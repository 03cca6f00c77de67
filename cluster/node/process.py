"""Runs one node as this process, from reading its settings to its exit code."""

import asyncio
import gc
import os
import signal
import sys
import traceback
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from ottla.common.node_log import get_logger
from ottla.errors import OttlaError, first_error
from ottla.storage.errors import REPLACE_DIRECTORY, LogDamagedError, UnreadableFileError

if TYPE_CHECKING:
    from ottla.cluster.node.platform import HostMember, SupervisedPlatform
    from ottla.cluster.settings.node_config import NodeConfig, SettingsSources

log = get_logger("node")


def load_modules(*, to_fork: bool = False) -> None:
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
        import ottla.storage.real_disk

        if to_fork:
            # A node imports this only if it has a console. Imported here, it is shared by all nodes.
            import ottla.cluster.node.node_sampling  # noqa: F401
    finally:
        gc.enable()


def run_node(config: Path | None, assignments: Sequence[str], platform: SupervisedPlatform | None = None) -> NoReturn:
    """Run a node until it is stopped, then end this process.

    The `assignments`, each KEY=VALUE, override the file `config` and the environment. Chaos tests replace this host
    with a `platform`. Raises ConfigurationError, or OSError when the settings cannot be read.
    """
    from ottla.cluster.settings.node_config import SettingsSources

    sources = SettingsSources(config, os.environ, assignments)
    run_configured_node(sources, sources.load_config(), platform)


def run_configured_node(
    sources: SettingsSources,
    settings: NodeConfig,
    platform: SupervisedPlatform | None = None,
    host: HostMember | None = None,
) -> NoReturn:
    """Like `run_node`, with settings that are already loaded. `host` is given if the node has a parent."""
    from ottla.cluster.event_loop.garbage import collect_often, keep_pauses_short
    from ottla.cluster.event_loop.heap import return_free_pages, return_long_blocks
    from ottla.cluster.logging.setup import configure
    from ottla.cluster.settings.cgroup_limits import memory_share
    from ottla.common.concurrency import run_until_first_ends

    configure(settings.log_level, settings.log_format, None if host is None else settings.node_id)
    report_failure = partial(report, log_format=settings.log_format) if host is None else host.report_failure

    return_long_blocks()
    load_modules()
    import uvloop

    from ottla.cluster.node.killable_process import KillableProcess
    from ottla.cluster.node.node import Node

    async def main() -> None:
        process = KillableProcess(sources.file, sources.assignments)
        try:
            node = Node(settings, platform, process, host)
        except OttlaError as error:
            report_failure(error)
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
            collections = collect_often(memory_share(settings))
            await run_until_first_ends(node.run_node(), collections, return_free_pages(), *supervision)
        except Exception as error:  # noqa: BLE001 - any error is reported to the user
            report_failure(error)
            _exit(1)
        _exit(0)

    keep_pauses_short()
    uvloop.run(main())
    raise AssertionError("the process must end with its node")


def exit_reason(error: BaseException) -> tuple[BaseException, str]:
    """Return the error that has ended a node, without its exception groups, and its message."""
    error = first_error(error)
    reason = str(error) or type(error).__name__
    if isinstance(error, LogDamagedError | UnreadableFileError) and REPLACE_DIRECTORY not in reason:
        reason = f"{reason}. {REPLACE_DIRECTORY}"
    return error, reason


def report(error: BaseException, log_format: str) -> None:
    """Report why the node ends: in the log if it has a machine-readable format, otherwise on standard error."""
    error, reason = exit_reason(error)
    expected = isinstance(error, OttlaError | OSError)
    if log_format == "json":
        log.error("node exits", reason=reason, exc_info=None if expected else error)
    elif expected:
        print(f"ottla: {reason}", file=sys.stderr)
    else:
        traceback.print_exception(error)
        print(f"ottla: this is a bug of Ottla: {type(error).__name__}: {error}", file=sys.stderr)


def _exit(exit_code: int) -> NoReturn:
    """End the process without the interpreter's cleanup, which would wait for threads on a disk that hangs.

    Everything that must be on disk has been written.
    """
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(exit_code)
