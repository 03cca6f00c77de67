"""Large files are freed in steps, unless something else may still read them."""

import errno
import os
import sys
from pathlib import Path
from threading import Event
from unittest.mock import patch

import pytest

from ottla.storage import file_removal
from ottla.storage.file_removal import LARGE_BYTES, STEP_BYTES, remove_path


@pytest.fixture
def segment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Provide a large file in a partition's folder."""
    monkeypatch.setattr(file_removal, "FREE_SHARE_MIN", 0)
    path = tmp_path / "orders-0" / "0.log"
    path.parent.mkdir()
    path.touch()
    os.truncate(path, LARGE_BYTES)
    return path


@pytest.mark.parametrize("case", ["file", "folder", "cancelled", "disk full"])
def test_a_large_file_loses_its_name_and_then_shrinks(
    segment: Path, case: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    steps: list[int] = []
    cancelled = Event()

    def truncate(_fd: int, size: int) -> None:
        assert not segment.exists()
        steps.append(size // STEP_BYTES)
        if case == "cancelled":
            cancelled.set()
        if case == "disk full":
            monkeypatch.setattr(file_removal, "FREE_SHARE_MIN", 2)

    monkeypatch.setattr(os, "ftruncate", truncate)
    path = segment if case == "file" else segment.parent
    remove_path(path, cancelled)
    assert not path.exists()
    assert sys.platform != "linux" or steps == ([3, 2, 1, 0] if case in ("file", "folder") else [3])


def test_an_open_file_keeps_its_content(segment: Path) -> None:
    with segment.open("rb") as reader:
        remove_path(segment, Event())
        assert reader.seek(0, os.SEEK_END) == LARGE_BYTES


@pytest.mark.parametrize("kind", ["hard", "symbolic", "folder"])
def test_removing_a_link_does_not_change_its_target(segment: Path, tmp_path: Path, kind: str) -> None:
    link = tmp_path / "link"
    if kind == "hard":
        link.hardlink_to(segment)
    else:
        link.symlink_to(segment.parent if kind == "folder" else segment)
    remove_path(link, Event())
    assert (link.exists(), segment.stat().st_size) == (False, LARGE_BYTES)


def test_a_file_is_removed_without_a_free_descriptor(segment: Path) -> None:
    with patch.object(Path, "open", side_effect=OSError(errno.EMFILE, "too many open files")):
        remove_path(segment, Event())
    assert not segment.exists()
