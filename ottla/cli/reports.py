"""Prints the results of Ottla's own commands as JSON, sentences or tables."""

import shutil
import sys
from collections.abc import Mapping, Sequence
from typing import Any, Literal

import msgspec
import typer

from ottla.cli.terminal import as_line, echo


def print_json(value: Any) -> None:
    """Print structs, tuples and plain values as JSON."""
    data = msgspec.json.encode(msgspec.to_builtins(value))
    sys.stdout.buffer.write(msgspec.json.format(data, indent=2) + b"\n")
    sys.stdout.buffer.flush()


def report(json: bool, facts: Any, *lines: str) -> None:
    """Report what was done, as JSON or as text."""
    if json:
        print_json(facts)
    else:
        for line in lines:
            echo(line)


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


def print_table(
    columns: Sequence[str], rows: Sequence[Sequence[object]], overflow: Literal["fold", "cut", "keep"] = "fold"
) -> None:
    """Print a table. A pipe gets each row whole, on one line; `overflow` says what a narrow terminal gets."""
    from rich.cells import cell_len, set_cell_size

    cells = [["-" if cell is None else as_line(str(cell)) for cell in row] for row in rows]
    if overflow == "fold" and sys.stdout.isatty():
        _print_folded(columns, cells)
        return
    widths = [max(map(cell_len, column)) for column in zip(columns, *cells, strict=True)]
    limit = shutil.get_terminal_size().columns if overflow == "cut" and sys.stdout.isatty() else None
    for row in (columns, *cells):
        line = "  ".join(map(set_cell_size, row, widths, strict=True)).rstrip()
        if limit is not None and cell_len(line) > limit:
            line = f"{set_cell_size(line, limit - 1)}…"
        echo(line)


def _print_folded(columns: Sequence[str], cells: Sequence[Sequence[str]]) -> None:
    from rich.table import Column, Table
    from rich.text import Text

    from ottla.cli.rich_console import Console

    table = Table(*(Column(name, overflow="fold") for name in columns), box=None, pad_edge=False, header_style="bold")
    for row in cells:
        # Not as str, because rich drops text in brackets.
        table.add_row(*map(Text, row))
    Console(soft_wrap=False).print(table)


def id_list(ids: Sequence[int]) -> str:
    """Format node ids as --replicas takes them."""
    return ",".join(map(str, ids))
