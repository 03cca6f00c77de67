"""Files and directories of the simulated disk: their current content, and the part of it that is durable."""

import random
from collections.abc import Iterator

from ottla.storage.batch_scan import SECTOR_BYTES

HOLE_CHANCE = 0.5
"""How often a crash loses one unsynced sector of a file although a later one is stored."""

Op = bytes | int
"""A change to a file: the bytes appended, or the size that it was truncated to."""


class FileNode:
    """The inode of a file."""

    def __init__(self, folder: Folder) -> None:
        self.folder = folder
        self.content = bytearray()
        self.evicted_bytes = 0
        self.freed_bytes = 0
        """This many bytes at the beginning take no space."""
        self.durable = bytearray()
        self.pending: list[Op] = []
        """The changes that `durable` lacks."""
        self.doomed: list[tuple[int, int]] = []
        """The ranges that a failed sync has dropped. A crash fills them with zeros."""
        self.settled_ops = 0

    @property
    def mark(self) -> int:
        """Return how many changes were ever made, for `saved`."""
        return self.settled_ops + len(self.pending)

    def append(self, data: bytes) -> None:
        """Append bytes."""
        self.content += data
        self.pending.append(data)

    def truncate(self, size: int) -> None:
        """Truncate the file to `size`."""
        del self.content[size:]
        self.pending.append(size)

    def free(self, start: int, stop: int) -> None:
        """Punch a hole that continues the one at the beginning."""
        assert start <= self.freed_bytes
        for content in (self.content, self.durable):
            content[start:stop] = bytes(len(content[start:stop]))
        self.freed_bytes = max(self.freed_bytes, stop)

    def replace(self, data: bytes) -> None:
        """Replace the content durably."""
        self.content[:] = self.durable[:] = data
        self._settle(len(self.pending))

    def saved(self, mark: int) -> None:
        """Make the changes before `mark` durable."""
        count = max(0, mark - self.settled_ops)
        for op in self.pending[:count]:
            _apply(self.durable, op)
        self._settle(count)

    def _settle(self, count: int) -> None:
        self.settled_ops += count
        del self.pending[:count]

    def lose_pending(self) -> None:
        """Drop the pending changes after a failed sync. Their pages count as clean: no later sync saves them."""
        for op in self.pending:
            start = len(self.durable)
            _apply(self.durable, op)
            if isinstance(op, bytes):
                self.doomed.append((start, start + len(op)))
        self._settle(len(self.pending))

    def crash(self, rng: random.Random) -> None:
        """Keep what is durable, and a torn prefix of the pending changes, which may have a hole."""
        keep, synced = rng.randint(0, len(self.pending)), len(self.durable)
        for op in self.pending[:keep]:
            _apply(self.durable, op)
            synced = min(synced, len(self.durable))
        if keep < len(self.pending):
            self._tear(self.pending[keep], rng)
        sectors = range(synced - synced % SECTOR_BYTES, len(self.durable) - SECTOR_BYTES, SECTOR_BYTES)
        if sectors and rng.random() < HOLE_CHANCE:
            start = rng.choice(sectors)
            self.doomed.append((max(start, synced), start + SECTOR_BYTES))
        for start, end in self.doomed:
            stop = min(end, len(self.durable))
            if start < stop:
                self.durable[start:stop] = bytes(stop - start)
        self.content[:] = self.durable
        self._settle(len(self.pending))
        self.doomed.clear()
        if self.freed_bytes:
            self.freed_bytes = rng.choice((0, self.freed_bytes))

    def _tear(self, op: Op, rng: random.Random) -> None:
        if isinstance(op, int):
            return
        whole = rng.randint(0, len(op))
        rest = rng.choice(("gone", "zero", "garbage"))
        self.durable += op[:whole]
        missing = len(op) - whole
        if rest == "zero":
            self.durable += bytes(missing)
        elif rest == "garbage":
            self.durable += rng.randbytes(missing)


def _apply(content: bytearray, op: Op) -> None:
    if isinstance(op, int):
        del content[op:]
    else:
        content += op


NameOp = tuple[str, str, "FileNode | Folder | None"]
"""("link", name, node), ("unlink", name, None) or ("rename <old name>", new name, node)."""


class Folder:
    """A directory inode."""

    def __init__(self, parent: Folder | None) -> None:
        self.parent = parent
        self.entries: dict[str, FileNode | Folder] = {}
        self.durable: dict[str, FileNode | Folder] = {}
        self.pending: list[NameOp] = []
        self.settled_ops = 0

    def link(self, name: str, node: FileNode | Folder) -> None:
        """Create or replace a name."""
        self._apply_operation(("link", name, node))

    def unlink(self, name: str) -> None:
        """Remove a name."""
        self._apply_operation(("unlink", name, None))

    def rename(self, old: str, new: str) -> None:
        """Rename an entry, as one atomic change."""
        self._apply_operation((f"rename {old}", new, self.entries[old]))

    def _apply_operation(self, op: NameOp) -> None:
        _apply_name(self.entries, op)
        self.pending.append(op)

    def saved(self, mark: int) -> None:
        """Make the name changes before `mark` durable."""
        count = max(0, mark - self.settled_ops)
        for op in self.pending[:count]:
            _apply_name(self.durable, op)
        self.settled_ops += count
        del self.pending[:count]

    def path_marks(self) -> list[tuple[Folder, int]]:
        """Return this directory and its ancestors, each with the number of changes made so far."""
        marks, folder = [], self
        while True:
            marks.append((folder, folder.settled_ops + len(folder.pending)))
            if folder.parent is None:
                return marks
            folder = folder.parent

    def crash(self, rng: random.Random) -> None:
        """Keep a random prefix of the pending name changes, here and in all subdirectories."""
        self.saved(self.settled_ops + rng.randint(0, len(self.pending)))
        self.settled_ops += len(self.pending)
        self.pending.clear()
        self.entries = dict(self.durable)
        for _, node in sorted(self.entries.items()):
            node.crash(rng)

    def find(self, path: str) -> FileNode | Folder | None:
        """Return the node at a path below this directory."""
        node: FileNode | Folder | None = self
        for name in filter(None, path.split("/")):
            node = node.entries.get(name) if isinstance(node, Folder) else None
        return node

    def walk(self, prefix: str) -> Iterator[tuple[str, FileNode]]:
        """Yield the path and node of every file below this directory."""
        for name, node in self.entries.items():
            if isinstance(node, Folder):
                yield from node.walk(f"{prefix}{name}/")
            else:
                yield f"{prefix}{name}", node

    def files(self) -> Iterator[FileNode]:
        """Return every file below this directory."""
        return (node for _, node in self.walk(""))


def _apply_name(entries: dict[str, FileNode | Folder], op: NameOp) -> None:
    kind, name, node = op
    if kind.startswith("rename "):
        entries.pop(kind.removeprefix("rename "), None)
    if node is None:
        entries.pop(name, None)
    else:
        entries[name] = node
