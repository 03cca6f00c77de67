"""Chooses what to evict and what to serve next, so that one client cannot keep the others out. Pure."""


class FairShares[T]:
    """Tracks items, such as connections, by their owner, such as an address. A share is the sum of their sizes."""

    def __init__(self) -> None:
        self.total = 0
        self._items: dict[str, dict[T, int]] = {}
        self._shares: dict[str, int] = {}

    def add_item(self, owner: str, item: T, size: int = 1) -> None:
        """Count an item as the owner's newest one. Its size must be at least 1."""
        self.discard_item(owner, item)
        self._items.setdefault(owner, {})[item] = size
        self._shares[owner] = self.share_of(owner) + size
        self.total += size

    def discard_item(self, owner: str, item: T) -> None:
        """Stop counting an item, if it is counted."""
        size = self._items.get(owner, {}).pop(item, 0)
        if size:
            self.total -= size
            self._shares[owner] -= size
            if not self._shares[owner]:
                del self._items[owner], self._shares[owner]

    @property
    def owners(self) -> int:
        """The number of owners with items."""
        return len(self._items)

    def share_of(self, owner: str) -> int:
        """Return an owner's share."""
        return self._shares.get(owner, 0)

    def oldest_of_largest_share(self) -> T:
        """Return the item to evict. There must be one."""
        return next(iter(self._items[max(self._shares, key=self._shares.__getitem__)]))

    def next_in_turn(self) -> T:
        """Return the oldest item of the owner whose turn it is, and pass the turn on. There must be one."""
        owner = next(iter(self._items))
        items = self._items[owner] = self._items.pop(owner)
        return next(iter(items))

    def all_owners(self) -> list[str]:
        """Return the owners with items."""
        return list(self._items)

    def all_items(self) -> list[T]:
        """Return the items of all owners."""
        return [item for items in self._items.values() for item in items]
