"""File systems whose power can be cut, for tests."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ottla.chaos.targets.lossy_file_system import LossyFileSystem
from tests.needs import skip_without

SIZE_BYTES = 96 << 20


@contextmanager
def lossy_file_systems(folder: Path, names: list[str]) -> Iterator[list[LossyFileSystem]]:
    """Mount a file system at FOLDER/NAME for each name, and remove them afterwards. Skips if that is not possible."""
    made = [LossyFileSystem(folder / f"{name}.img", folder / name) for name in names]
    try:
        folder.mkdir(parents=True, exist_ok=True)
        try:
            for each in made:
                each.make(SIZE_BYTES)
        except OSError as error:
            skip_without(f"ext4 on a loop device: {error}")
        yield made
    finally:
        for each in made:
            each.unmount_lazily()
