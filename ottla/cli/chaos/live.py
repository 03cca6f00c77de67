"""Shows a running test on standard error: a line for each fault, and at a terminal a table of the clients."""

import asyncio

from rich.console import Group
from rich.live import Live
from rich.progress_bar import ProgressBar
from rich.table import Table
from rich.text import Text

from ottla.chaos.history import FaultInjected, RunAborted, WarningRaised
from ottla.chaos.run import ChaosRun
from ottla.cli.rich_console import Console

REFRESH_S = 0.5


async def show_progress(run: ChaosRun) -> None:
    """Update the display until cancelled."""
    console, shown, obstacle = Console(stderr=True), 0, ""
    with Live(console=console, auto_refresh=False, transient=True, redirect_stdout=False) as live:
        while True:
            if run.obstacle != obstacle:
                obstacle = run.obstacle
                console.print(Text(f"waiting for the cluster: {obstacle}"), soft_wrap=True)
            new = run.recorder.events[shown:]
            shown += len(new)
            for event in new:
                if isinstance(event, FaultInjected):
                    console.print(Text(f"{event}: {event.evidence or 'NO EFFECT'}"), soft_wrap=True)
                elif isinstance(event, WarningRaised) and run.service is not None:
                    # A round takes minutes, which a user with a wrong scenario need not wait for.
                    console.print(Text(event.text, "yellow"), soft_wrap=True)
                elif isinstance(event, RunAborted):
                    console.print(Text(event.reason, "red"), soft_wrap=True)
            if console.is_terminal:
                live.update(_status(run), refresh=True)
            await asyncio.sleep(REFRESH_S)


def _status(run: ChaosRun) -> Group:
    now, total = run.recorder.now(), run.expected_s
    done = 0.0 if run.ready_at is None else min(total, now - run.ready_at)
    faults = "".join(f"; node {node}: {kind}" for node, kind in run.observer.faulty.items())
    table = Table("CLIENT", "RECORDS", "ERRORS", "WAITING FOR", box=None, pad_edge=False)
    for name, progress in (run.clients.producers | run.clients.readers).items():
        silence = Text()
        if progress.last:
            partition = min(progress.last, key=progress.last.__getitem__)
            silent_s = now - progress.last[partition]
            silence = Text(f"{silent_s:.1f} s on partition {partition}", "red" if silent_s >= 1 else "")
        table.add_row(name, f"{len(progress.values):,}", str(progress.errors), silence)
    if run.service is not None:
        table.caption, table.caption_justify = run.service.progress(), "left"
    heading = Text(f"\n{run.phase}, {done:.0f} of {total:.0f} s{faults}")
    return Group(heading, table, ProgressBar(total, done, width=60))
