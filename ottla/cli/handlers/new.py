"""`ottla new`: creates a service from a template."""

import re
from importlib.resources import files
from pathlib import Path
from typing import Annotated

import typer

from ottla.cli import exits, params, reports

PLACEHOLDER = "SERVICE"
NAME = re.compile(r"[a-z0-9][a-z0-9_-]{0,62}")
"""Names that docker compose accepts, too."""


def new(
    folder: Annotated[
        Path, typer.Argument(metavar="NAME", help="A new or empty directory. The service is named after it.")
    ],
    json: params.Json = False,
) -> None:
    """Create a small service: a handler, its tests, and a compose file with a cluster.

    Example: ottla new billing && cd billing && pytest
    """
    name = folder.absolute().name
    if not NAME.fullmatch(name):
        raise typer.BadParameter(f"{name!r} is not a valid service name; use lower-case letters, digits, - and _")
    written = _write(folder, name)
    reports.report(
        json,
        {"name": name, "files": [str(path) for path in written]},
        *(f"wrote {path}" for path in written),
        f"{folder / 'README.md'} describes the next steps",
    )


def _write(folder: Path, name: str) -> list[Path]:
    if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
        exits.fail(f"{folder} exists and is not empty; choose another name")
    folder.mkdir(parents=True, exist_ok=True)
    written = []
    for template in sorted(files(__package__).joinpath("template").iterdir(), key=lambda entry: entry.name):
        if template.is_file():
            text = template.read_text(encoding="utf-8").replace(PLACEHOLDER, name)
            written.append(folder / template.name)
            written[-1].write_text(text, encoding="utf-8")
    return written
