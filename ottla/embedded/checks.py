"""Checks the arguments of an embedded cluster before any node starts."""

import re
from collections.abc import Mapping
from pathlib import Path

from ottla.embedded.errors import EmbeddedError

MINE = ("node.id", "controller.quorum.voters", "listeners", "log.dir")


def check(nodes: object, settings: object, folder: Path | None) -> None:
    """Raise EmbeddedError for invalid arguments."""
    if not isinstance(nodes, int) or nodes < 1:
        raise EmbeddedError(f"nodes={nodes!r} is invalid; a cluster needs at least one node")
    if not isinstance(settings, Mapping):
        raise EmbeddedError(f"settings={settings!r} is not a dict; write it as {{'min.insync.replicas': '2'}}")
    for key in MINE:
        if key in settings:
            raise EmbeddedError(f"{key} cannot be set for embedded nodes; omit it")
    kept = _nodes_in(folder) if folder is not None else 0
    if kept and kept != nodes:
        raise EmbeddedError(
            f"{folder} belongs to a cluster with nodes={kept}, not {nodes}; use nodes={kept} or another directory"
        )


def path(folder: object) -> Path | None:
    """Return the data directory. Raises EmbeddedError for an invalid path."""
    if folder is None:
        return None
    if isinstance(folder, str | Path):
        return Path(folder).absolute()
    raise EmbeddedError(f"{folder!r} is not a directory; to set the number of nodes, write nodes={folder!r}")


def _nodes_in(folder: Path) -> int:
    if not folder.is_dir():
        return 0
    return sum(each.is_dir() and re.fullmatch(r"node\d+", each.name) is not None for each in folder.iterdir())
