"""Options, output, errors and exit codes that all commands share.

Exit codes: 0 success, 1 failure (the reason is on standard error), 2 wrong usage, 130 interrupted.
"""

import asyncio
import errno
import os
import shutil
import sys
import traceback
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Annotated, Any, NoReturn, TypeVar

import grpc.aio
import msgspec
import typer

from ottla.cli.terminal import as_line, echo
from ottla.client import cluster_view
from ottla.client.errors import plain_reason
from ottla.errors import OttlaError, first_error

if TYPE_CHECKING:
    from ottla.client.admin import Admin

T = TypeVar("T")

MAX_WAIT_S = 2.0


def reachable_bootstrap(bootstrap: str) -> str:
    """Return the addresses to use. They differ only in the container of a node that runs with Kafka's variables."""
    is_own_node = bootstrap == DEFAULT_BOOTSTRAP or set(bootstrap.split(",")) == {"127.0.0.1:9090"}
    if not is_own_node or not {"KAFKA_PROCESS_ROLES", "KAFKA_CFG_PROCESS_ROLES"} & os.environ.keys():
        return bootstrap
    from ottla.cli.translated_node import use_peer_listeners

    return use_peer_listeners() or bootstrap


Bootstrap = Annotated[
    str,
    typer.Option(
        "--bootstrap",
        envvar="OTTLA_BOOTSTRAP",
        metavar="HOST:PORT[,HOST:PORT]",
        help="The gRPC addresses of one or more nodes; the other nodes are discovered from them. By default, the "
        "first of the default addresses that responds is used.",
        show_default=True,
        callback=reachable_bootstrap,
    ),
]
DEFAULT_BOOTSTRAP = cluster_view.DEFAULT_BOOTSTRAP
Json = Annotated[bool, typer.Option("--json", help="Print JSON.")]


def run(work: Coroutine[Any, Any, T]) -> T:
    """Run a command. Errors become one line on standard error and exit code 1."""
    return run_with(asyncio.run, work)


def ask(work: Coroutine[Any, Any, T]) -> T:
    """Run a short query. If it takes long, tell a user at a terminal that it is still waiting."""

    async def work_with_notice() -> T:
        notice = asyncio.get_running_loop().call_later(MAX_WAIT_S, _still_waiting)
        try:
            return await work
        finally:
            notice.cancel()

    return run(work_with_notice())


async def with_admin(bootstrap: str, work: Callable[["Admin"], Awaitable[T]]) -> T:
    """Return the result of some requests to a cluster."""
    from ottla.client.admin import Admin

    async with Admin(bootstrap) as admin:
        return await work(admin)


def ask_admin(bootstrap: str, work: Callable[["Admin"], Awaitable[T]]) -> T:
    """Run a short request with an admin client."""
    return ask(with_admin(bootstrap, work))


def _still_waiting() -> None:
    if sys.stderr.isatty():
        echo("ottla: no response yet, still waiting (press Ctrl-C to stop)", err=True)


def run_with(runner: Callable[[Coroutine[Any, Any, T]], T], work: Coroutine[Any, Any, T]) -> T:
    """Run a command with another runner than asyncio's."""
    return guarded(lambda: runner(work))


def guarded(work: Callable[[], T]) -> T:
    """Run a command that needs no event loop, or has its own."""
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


def print_json(value: Any) -> None:
    """Print structs, tuples and plain values as JSON."""
    data = msgspec.json.encode(msgspec.to_builtins(value, enc_hook=_refuse_encoding))
    sys.stdout.buffer.write(msgspec.json.format(data, indent=2) + b"\n")
    sys.stdout.buffer.flush()


def report(json: bool, facts: Any, *lines: str) -> None:
    """Report what was done, as JSON or as text."""
    if json:
        print_json(facts)
    else:
        for line in lines:
            echo(line)


def _refuse_encoding(value: Any) -> Any:
    raise NotImplementedError(f"{type(value).__name__} has no JSON form")


def print_table(columns: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    """Print a table; only the headings if there are no rows."""
    from rich.table import Table
    from rich.text import Text

    from ottla.cli.rich_console import Console

    table = Table(box=None, pad_edge=False, header_style="bold")
    for column in columns:
        table.add_column(column, overflow="fold")
    for row in rows:
        # Not as str, because rich drops text in brackets.
        table.add_row(*(Text("-" if cell is None else as_line(str(cell))) for cell in row))
    Console(soft_wrap=False).print(table)


def print_lines(columns: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    """Print a table with one line per row. At a terminal the last column is truncated; a pipe gets all of it."""
    from rich.cells import cell_len, set_cell_size

    table = [columns, *([as_line(str(cell)) for cell in row] for row in rows)]
    widths = [max(map(cell_len, column)) for column in zip(*table, strict=True)]
    limit = shutil.get_terminal_size().columns if sys.stdout.isatty() else None
    for row in table:
        line = "  ".join(map(set_cell_size, row, widths)).rstrip()
        if limit is not None and cell_len(line) > limit:
            line = f"{set_cell_size(line, limit - 1)}…"
        echo(line)


@contextmanager
def progress_bar(what: str, total: float | None) -> Iterator[Callable[[float], None]]:
    """Show a progress bar on standard error, if it is a terminal. Yields a function that advances it."""
    from rich.progress import Progress

    from ottla.cli.rich_console import Console

    console = Console(stderr=True)
    with Progress(console=console, transient=True, disable=not console.is_terminal) as bar:
        task = bar.add_task(what, total=total)

        def advance(count: float) -> None:
            bar.advance(task, count)

        yield advance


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


def report_each(
    results: Sequence[tuple[str, str]],
    done: str,
    *,
    json: bool,
    kept_topics: Mapping[str, Mapping[str, str]] | None = None,
) -> None:
    """Report the result for each name, and why its `kept_topics` stay. Exit code 1 if one failed."""
    kept = {name: {"kept_topics": topics} for name, topics in (kept_topics or {}).items() if topics}
    if json:
        print_json([{"name": name, done: not why, "error": why, **kept.get(name, {})} for name, why in results])
    for name, why in results:
        if why:
            echo(as_line(f"ottla: {name}: {why}"), err=True)
        elif not json:
            echo(as_line(f"{done} {name}"))
            for topic, reason in (kept_topics or {}).get(name, {}).items():
                echo(as_line(f"  topic {topic} stays: {reason}"))
    if any(why for _, why in results):
        raise typer.Exit(1)


def parse_assignments(option: str, assignments: Sequence[str]) -> dict[str, str]:
    """Parse `key=value` arguments. Exits with usage help if one is invalid."""
    return dict(parse_pairs(option, assignments))


def parse_pairs(option: str, assignments: Sequence[str]) -> list[tuple[str, str]]:
    """Do the same as `parse_assignments` for an option whose keys may repeat."""
    pairs = []
    for assignment in assignments:
        key, equals, value = assignment.partition("=")
        if not equals or not key:
            raise typer.BadParameter(f"{assignment!r} is not key=value", param_hint=option)
        pairs.append((key.strip(), value.strip()))
    return pairs


def duration_s(text: str) -> float:
    """Parse a duration such as "30s", "500ms", "2m" or "1h"; a plain number means seconds. Raises BadParameter."""
    from ottla.common.durations import DurationError, seconds

    try:
        return seconds(f"{text}s" if text[-1:].isdigit() else text, "duration")
    except DurationError as error:
        raise typer.BadParameter(str(error)) from None


def id_list(ids: Sequence[int]) -> str:
    """Format node ids as --replicas takes them."""
    return ",".join(map(str, ids))
