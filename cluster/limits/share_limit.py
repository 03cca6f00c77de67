"""Divides a coordinator's room for share groups or their states among principals. Pure."""

from ottla.cluster.security.caller import ANONYMOUS
from ottla.cluster.security.fair_shares import FairShares


class ShareLimit[T]:
    """Limits items that are never evicted. A principal gets another one while it has fewer than there is room for.

    So one principal gets half of the limit, and leaves the others as much. Clients without a login cannot be told
    apart, and have only the limit itself.
    """

    def __init__(self, limit: int, coordinator: str, items: str) -> None:
        """`coordinator` and `items` are words for messages."""
        self._limit = limit
        self._coordinator = coordinator
        self._items = items
        self._owners: dict[T, str] = {}
        self._shares = FairShares[T]()

    def count(self, item: T, owner: str) -> None:
        """Count an item for this principal, and for no other."""
        if self._owners.get(item) != owner:
            self.discard(item)
            self._owners[item] = owner
            self._shares.add_item(owner, item)

    def discard(self, item: T) -> None:
        """Stop counting an item, if it is counted."""
        if item in self._owners:
            self._shares.discard_item(self._owners.pop(item), item)

    def refusal(self, principal: str) -> str:
        """Return why a principal gets no further item, or nothing if it does."""
        free, share = self._limit - self._shares.total, self._shares.share_of(principal)
        if free <= 0:
            reason = f"{self._coordinator} has {self._limit} {self._items}, which is its limit"
        elif share >= free and principal != ANONYMOUS:
            reason = (
                f"{principal} has its part of the {self._limit} {self._items} for which {self._coordinator} has room"
            )
        else:
            return ""
        return f"{reason}: delete unused share groups with `ottla groups delete`"

    def refusals(self) -> set[str]:
        """Return the reasons for which any principal would be refused now."""
        return set(filter(None, map(self.refusal, self._shares.all_owners())))
