"""Lets one change at a time work on a name or a batch. Pure.

The state machine shows only what is committed. So a change keeps its lock from its first look at the machine until its
records are committed or have failed, and nothing is sent while it is locked. Whatever a change has seen is then still
true when it takes effect: a batch that it has found unsent is never sent.
"""

from collections.abc import Collection

from ottla.common.callbacks import Callbacks


class EntryLock:
    """Covers some keys until all its holders have released it."""

    def __init__(self, table: dict[str, EntryLock], keys: Collection[str]) -> None:
        self.on_released = Callbacks[()]()
        self._table = table
        self._keys = keys
        self._holders = 1

    def keep(self) -> None:
        """Add a holder."""
        self._holders += 1

    def release(self) -> None:
        """Remove a holder."""
        self._holders -= 1
        if not self._holders:
            for key in self._keys:
                del self._table[key]
            self.on_released.run()


class EntryLocks:
    """The locks of one state machine."""

    def __init__(self) -> None:
        self._table: dict[str, EntryLock] = {}

    def __contains__(self, key: str) -> bool:
        return key in self._table

    def find(self, keys: Collection[str]) -> EntryLock | None:
        """Return a lock that covers one of the keys."""
        return next(filter(None, map(self._table.get, keys)), None)

    def take(self, keys: set[str]) -> EntryLock:
        """Lock keys that are free."""
        assert self.find(keys) is None, keys
        lock = EntryLock(self._table, keys)
        self._table |= dict.fromkeys(keys, lock)
        return lock
