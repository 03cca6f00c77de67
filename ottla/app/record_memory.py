"""Limits the memory for records that wait for their handlers."""


def fetch_bytes(max_buffer_bytes: int) -> int:
    """Return the part of an app's memory for records that the clients have fetched and not returned yet."""
    return max_buffer_bytes // 4


class BufferMemory:
    """The memory of an app's buffered records, over all its partitions and groups.

    All partitions share one half of it. The other half is divided among them, so that slow handlers of some partitions
    do not stop the others. A partition may always hold one record, however large.
    """

    def __init__(self, size: int) -> None:
        """`size` is the limit in bytes."""
        self._half = size // 2
        self._held: dict[object, int] = {}
        self._partitions: dict[object, int] = {}

    def update(self, owner: object, held: int, partitions: int) -> None:
        """Set the bytes and the number of partitions that an owner, such as a group member, holds now."""
        self._held[owner] = held
        self._partitions[owner] = partitions

    def admits(self, held: int) -> bool:
        """Return whether a partition with `held` bytes in memory may read more."""
        if not held or sum(self._held.values()) < self._half:
            return True
        return held < self._half // max(1, sum(self._partitions.values()))

    def records(self, largest: int) -> int:
        """Return how many records may be read at a time if they are as large as `largest`, in bytes."""
        return max(1, self._half // 8 // max(1, largest))
