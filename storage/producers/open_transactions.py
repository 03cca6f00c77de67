"""The open transactions of a partition, and the last stable offset that follows from them (KIP-98). Pure."""

from collections import deque

OPEN_MAX = 10_000
"""The maximum number of open transactions per partition."""
UNREPLICATED_MAX = 1000


class OpenTransactions:
    """Tracks each transaction from its first batch until its marker is below the high watermark."""

    __slots__ = ("_unreplicated", "first_offsets", "last_restored_marker")

    def __init__(self) -> None:
        self.first_offsets: dict[int, int] = {}
        """The first offset of each producer's open transaction. Ordered by that offset."""
        self.last_restored_marker = -1
        """The offset of the last marker in the snapshot that this state comes from. `_unreplicated` begins after it."""
        self._unreplicated: deque[tuple[int, int]] | None = None
        """The offset of each recent marker, and the first offset that was open before it.

        A restart or the limit may drop entries. That is safe: a marker is written only after the coordinator's decision
        is committed, so a lost one is written again with the same result.
        """

    def end(self, producer_id: int, marker_offset: int) -> None:
        """End a producer's transaction, if it has one."""
        if producer_id in self.first_offsets:
            if self._unreplicated is None:
                self._unreplicated = deque(maxlen=UNREPLICATED_MAX)
            self._unreplicated.append((marker_offset, next(iter(self.first_offsets.values()))))
            del self.first_offsets[producer_id]

    def last_stable_offset(self, high_watermark: int) -> int:
        """Return the offset below which all records are committed in the log, and their transactions decided."""
        while self._unreplicated:
            marker_offset, first_open = self._unreplicated[0]
            if marker_offset >= high_watermark:
                return min(first_open, high_watermark)
            self._unreplicated.popleft()
        return min(next(iter(self.first_offsets.values())), high_watermark) if self.first_offsets else high_watermark
