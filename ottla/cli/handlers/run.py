"""`ottla run`: runs an app until it is stopped."""

import asyncio
import os
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ottla.cli import params, runner
from ottla.common.stop_signals import on_stop_signal

if TYPE_CHECKING:
    from ottla.cli.handlers.worker import ExitCode

WORKERS_MAX = 1000


def run(
    app: Annotated[
        str,
        typer.Argument(
            metavar="MODULE:APP",
            help="The app: billing:app is `app` in billing.py. The module name is enough if the module has only one "
            "app.",
        ),
    ],
    workers: Annotated[
        int,
        typer.Option(
            "--workers", "-w", min=1, max=WORKERS_MAX, help="The number of processes that share the partitions."
        ),
    ] = 1,
    reload: Annotated[
        bool, typer.Option("--reload", help="Restart when a .py file below the current directory changes.")
    ] = False,
    http: Annotated[
        str,
        typer.Option(
            "--http", metavar="HOST:PORT", help="Serve /livez, /readyz and /metrics for all processes together."
        ),
    ] = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
) -> None:
    """Run an ottla.App until SIGTERM or Ctrl-C, then let running handlers finish.

    Examples: ottla run billing:app; ottla run billing:app --workers 4 --http 127.0.0.1:8081

    --bootstrap does not override an address that the app sets itself. A process that dies is replaced, as is one whose
    event loop has been blocked for five minutes. Exit code 2: the first process cannot load the app.
    """
    # Apps without an address of their own read this variable, also in child processes.
    os.environ["OTTLA_BOOTSTRAP"] = bootstrap
    raise typer.Exit(runner.run(_serve_in_workers(app, workers, reload=reload, http=http)))


async def _serve_in_workers(target: str, workers: int, *, reload: bool, http: str) -> ExitCode:
    from ottla.cli.handlers.reloader import Reloader
    from ottla.cli.handlers.worker_pool import ServedApp, WorkerPool

    served: ServedApp = Reloader(target, workers, Path.cwd()) if reload else WorkerPool(target, workers)
    with on_stop_signal(served.stop, later=served.kill):
        if not http:
            return await served.run()
        # This imports parts of a node.
        from ottla.cli.handlers.monitoring import Monitoring

        monitoring = Monitoring(http, served)
        async with asyncio.TaskGroup() as tasks:
            pages = tasks.create_task(monitoring.run())
            ended = await served.run()
            pages.cancel()
        return ended
