"""Shows a user at a terminal that a command is at work."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial


@contextmanager
def progress_bar(what: str, total: float | None) -> Iterator[Callable[[float], None]]:
    """Show a progress bar on standard error, if it is a terminal. Yields a function that advances it."""
    from rich.progress import Progress

    from ottla.cli.rich_console import Console

    console = Console(stderr=True)
    with Progress(console=console, transient=True, disable=not console.is_terminal) as bar:
        task = bar.add_task(what, total=total)
        yield partial(bar.advance, task)


@contextmanager
def share_bar(what: str) -> Iterator[Callable[[int, int], None]]:
    """Show a progress bar for work whose total changes. Yields a function that takes what is done, and the total."""
    with progress_bar(what, 1) as advance:
        shown = 0.0

        def show(done: int, total: int) -> None:
            nonlocal shown
            share = done / max(total, 1)
            advance(share - shown)
            shown = share

        yield show


@contextmanager
def waiting(what: str) -> Iterator[None]:
    """Show a spinner on standard error, if it is a terminal."""
    from ottla.cli.rich_console import Console

    console = Console(stderr=True)
    if not console.is_terminal:
        yield
        return
    with console.status(what):
        yield
