"""Old names of the files and folders in a data directory."""

from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import suppress
from typing import Protocol

import msgspec

from ottla.errors import OttlaError
from ottla.migrations.group_topics import TopicNames, new_topic_names
from ottla.migrations.old_metadata import OldMetadata


def id_file(todays: str, metadata_files: Collection[str]) -> str:
    """Return the name of the file with the id of the metadata folder. At first it was `folder.id`."""
    return "folder.id" if "folder.id" in metadata_files and todays not in metadata_files else todays


class _Lock(Protocol):
    def release_lock(self) -> None: ...


class Folders(Protocol):
    """The part of `ottla.storage.disk.Disk` that a migration uses."""

    def lock(self, path: str) -> _Lock: ...
    def list(self, path: str) -> Sequence[str]: ...
    def rename(self, source: str, target: str) -> None: ...
    async def sync_folder(self, path: str) -> None: ...


async def rename_logs(
    disk: Folders,
    batches: Iterable[bytes],
    names: TopicNames,
    read: Callable[[str], tuple[int, bytes] | None],
    write: Callable[[str, bytes, int], Awaitable[None]],
) -> None:
    """Give logs the names that their topics get with the raise. Raises DataDirectoryError, OSError.

    The node's metadata log stays at the old level until this has returned, so the next start completes it.

    Args:
        batches: The node's snapshot and the batches after it.
        read, write: Those of `ottla.storage.checkpoint`.
    """
    renamed = new_topic_names(OldMetadata(batches), names)
    lock = disk.lock(".lock")
    try:
        for folder in (folders := disk.list("")):
            topic, _, partition = folder.rpartition("-")
            if topic not in renamed or (target := f"{renamed[topic]}-{partition}") in folders:
                continue
            stored = None
            # The node reports a damaged file when it opens the log, and looks for that log under the new name.
            with suppress(OttlaError):
                stored = read(f"{folder}/partition.meta")
            if stored is not None:
                identity = msgspec.json.decode(stored[1]) | {"topic_name": renamed[topic]}
                await write(f"{folder}/partition.meta", msgspec.json.encode(identity), stored[0])
            disk.rename(folder, target)
        await disk.sync_folder("")
    finally:
        lock.release_lock()
