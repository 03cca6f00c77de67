"""Writes files with keys and passwords, so that nobody can read them early, see them half written or commit them."""

import os
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path

from ottla.common.fsync import sync_file

OWNER_ONLY, PUBLIC = 0o600, 0o644


def replace_file(path: Path, data: bytes, mode: int, owner: tuple[int, int] | None = None) -> None:
    """Replace a file in one step. `owner` has its user id and group id. Raises OSError."""
    descriptor, temporary = tempfile.mkstemp(dir=path.parent, prefix=".new-")
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            sync_file(descriptor)
        if sys.platform != "win32" and owner is not None:
            os.chown(temporary, *owner)
        Path(temporary).chmod(mode)
        Path(temporary).replace(path)
    finally:
        Path(temporary).unlink(missing_ok=True)


def write_private(path: Path, text: str) -> Path:
    """Replace a file by one that only its owner can read. Returns the path. Raises OSError.

    On Windows, the file inherits the permissions of its folder.
    """
    replace_file(path, text.encode(), OWNER_ONLY)
    return path


def keep_out_of_git(folder: Path, patterns: Iterable[str]) -> None:
    """Have Git ignore the secrets that are about to be written to a folder. Raises OSError.

    An empty folder is ignored as a whole. Any other, and the working directory, may be the user's project, so its
    `.gitignore` only gains the `patterns` that it lacks.
    """
    path = folder / ".gitignore"
    old = path.read_bytes() if path.exists() else b""
    is_shared = any(folder.iterdir()) or folder.samefile(os.curdir)
    lines = [f"/{pattern}".encode() for pattern in patterns] if is_shared else [b"*"]
    missing = [line for line in lines if {line, b"*"}.isdisjoint(old.splitlines())]
    if missing:
        with path.open("ab") as file:
            file.write(b"\n".join([*[b""] * bool(old), b"# Ottla keeps secrets here.", *missing, b""]))
