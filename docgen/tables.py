"""Markdown tables for the generated pages."""

from collections.abc import Iterable, Sequence
from pathlib import Path

END = "<!-- end of the table -->"


def table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table, with a line feed at its end."""
    lines = [columns, ["---"] * len(columns), *rows]
    return "".join("| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |\n" for row in lines)


def with_table(page: Path, name: str, text: str) -> str:
    """Return a page with a new table after its line `<!-- NAME table -->`."""
    begin = f"<!-- {name} table -->"
    before, rest = page.read_text("utf-8").split(begin)
    return f"{before}{begin}\n\n{text}\n{END}{rest.partition(END)[2]}"
