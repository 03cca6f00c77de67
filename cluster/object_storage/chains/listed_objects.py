"""Decides from a listing alone whether a folder has all objects of a chain. Pure.

The name of an object has its size and the digest of its predecessor. So the names lead from the last object back to the
first, and an upload that was never committed cannot stand in for one that was.
"""

from ottla.cluster.object_storage.keys import ObjectName
from ottla.kraft.metadata.remote_log import ManifestEntry


class ListedObjects:
    """The objects that a listing has shown in one folder."""

    def __init__(self) -> None:
        self._sizes: dict[ObjectName, int] = {}
        self._complete: dict[str, ObjectName] = {}
        """By digest, those that have the size in their name."""

    def add(self, key: str, size: int) -> None:
        """Note an entry of the listing."""
        if (name := ObjectName.parse(key)) is not None:
            self._sizes[name] = size
            if size == name.size_bytes:
                self._complete[name.digest] = name

    def __len__(self) -> int:
        return len(self._sizes)

    def hash_before(self, end_offset: int) -> int:
        """Return a number that changes when an object before this offset appears, vanishes or changes its size."""
        return sum(hash(entry) for entry in self._sizes.items() if entry[0].end_offset <= end_offset)

    def has_all_before(self, root: ManifestEntry, offsets: range) -> bool:
        """Return whether all objects from the first of these offsets to the chain's last object are complete."""
        last, unvisited = ObjectName.parse(root.name), dict(self._complete)
        name = unvisited.pop(last.digest, None) if last and last.end_offset >= offsets.stop else None
        while name is not None and name.base_offset > offsets.start:
            name = unvisited.pop(name.previous, None)
        return name is not None

    def has_chunk(self, entry: ManifestEntry) -> bool:
        """Return whether the object of a chunk exists, and does not end before the chunk does."""
        name = ObjectName.parse(entry.name)
        if name is None or not entry.stored_bytes:
            return False
        return self._sizes.get(name, 0) >= name.manifest_bytes + entry.position + entry.stored_bytes
