"""The offsets of open transactions. Pure.

Of two committed records for one key, the later one in the log counts, in whichever order their transactions end.
Compaction keeps the same one, so a coordinator that loads a compacted log has the same offsets.
"""


class PendingOffsets[KeyT, ValueT]:
    """Holds offsets, encoded or decoded, until the marker of their producer."""

    def __init__(self) -> None:
        self.by_key: dict[KeyT, dict[int, ValueT]] = {}
        """The values that can still take effect, by producer id, in the order of the log. Never empty."""
        self._by_producer: dict[int, dict[KeyT, None]] = {}

    def add(self, producer_id: int, key: KeyT, value: ValueT) -> None:
        """Add the next record of a producer's transaction."""
        values = self.by_key.setdefault(key, {})
        values.pop(producer_id, None)
        values[producer_id] = value
        self._by_producer.setdefault(producer_id, {})[key] = None

    def supersede(self, key: KeyT) -> None:
        """Drop the values of a key, because a record outside of transactions follows them."""
        self.by_key.pop(key, None)

    def end(self, producer_id: int, *, commit: bool) -> dict[KeyT, ValueT]:
        """End a producer's transaction, and return the values that take effect."""
        effective = {}
        for key in self._by_producer.pop(producer_id, ()):
            values = self.by_key.get(key, {})
            if producer_id not in values:
                continue
            if commit:
                effective[key] = values[producer_id]
                while (earlier := next(iter(values))) != producer_id:
                    del values[earlier]
            del values[producer_id]
            if not values:
                del self.by_key[key]
        return effective
