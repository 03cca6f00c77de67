"""Runs a console worker. Standard input is its node's control socket, whose first line has the settings."""

import os
import resource
import socket
from contextlib import suppress
from pathlib import Path

import msgspec

from ottla.cluster.console.worker_protocol import WorkerSettings

NICENESS = 5
"""On a busy core, the worker gets a third of the time that the node gets."""


def main() -> None:
    """Serve until the node closes the control socket."""
    os.nice(NICENESS)
    control = socket.socket(fileno=0)
    # Unbuffered, because reading ahead would lose the sockets that follow.
    with control.makefile("rb", buffering=0) as lines:
        settings = msgspec.json.decode(lines.readline(), type=WorkerSettings)
    _limit_memory(settings.memory_bytes_max)

    import uvloop

    from ottla.cluster.logging.setup import configure
    from ottla.console_worker.worker_server import WorkerServer

    configure(settings.log_level, settings.log_format)
    uvloop.run(WorkerServer(settings).serve_requests(control))


def _limit_memory(bytes_max: int) -> None:
    """Limit this process, and ask Linux to end it instead of the node if their container runs out of memory."""
    hard = resource.getrlimit(resource.RLIMIT_DATA)[1]
    limit = bytes_max if hard == resource.RLIM_INFINITY else min(bytes_max, hard)
    # Other systems refuse the limit or do not have the file.
    with suppress(OSError, ValueError):
        resource.setrlimit(resource.RLIMIT_DATA, (limit, limit))
        Path("/proc/self/oom_score_adj").write_text("1000", encoding="ascii")
    # A core file would contain the node's key.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


if __name__ == "__main__":
    main()
