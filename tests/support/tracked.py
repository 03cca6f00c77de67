"""The files that git tracks or would add."""

import re
import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]
GENERATED = re.compile(r"_pb2(_grpc)?\.pyi?$|^ottla/wire/messages/")


def _listed() -> list[Path]:
    listed = subprocess.run(
        ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    )
    return [ROOT / name for name in listed.stdout.split("\0") if name and (ROOT / name).exists()]


def tracked() -> list[Path]:
    """Return every file once, without following the symlinks to packages."""
    return [path for path in _listed() if path.is_file()]


def written_python() -> list[Path]:
    """Return the Python modules that are not generated."""
    return [
        path for path in tracked() if path.suffix == ".py" and not GENERATED.search(path.relative_to(ROOT).as_posix())
    ]


def shown_screenshots() -> set[str]:
    """Return the names of the files in docs/screenshots that a page shows or links to."""
    texts = (path.read_text("utf-8") for path in tracked() if path.suffix == ".md")
    return {name for text in texts for name in re.findall(r"screenshots/([\w-]+\.png)", text)}


def copy_tracked(target: Path, *, symlinks: bool = True) -> None:
    """Copy the tracked files to `target`, for callers that modify or build the tree.

    Without `symlinks`, each link becomes a text file that contains its target, as with Git for Windows.
    """
    for path in _listed():
        there = target / path.relative_to(ROOT)
        there.parent.mkdir(parents=True, exist_ok=True)
        if path.is_symlink() and not symlinks:
            there.write_text(str(path.readlink()))
        else:
            shutil.copy2(path, there, follow_symlinks=False)
