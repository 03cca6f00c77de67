"""The changes of a table that one loop over `watch` has not got yet. Pure."""

import threading
from collections import OrderedDict
from collections.abc import Mapping

Entry = tuple[bytes, bytes | None]


class Watcher:
    """Holds at most one change for each key, so a slow loop skips values, and misses no key. It is thread-safe."""

    def __init__(self, values: Mapping[bytes, bytes]) -> None:
        self._lock = threading.Lock()
        self._changes = OrderedDict[bytes, tuple[bytes | None, bytes | None]](
            (key, (None, value)) for key, value in values.items()
        )
        """By key, oldest first: the value that the loop has got last, and the latest one."""

    def has_changes(self) -> bool:
        """Return whether `take` has something."""
        return bool(self._changes)

    def note(self, key: bytes, old: bytes | None, new: bytes | None, *, is_split: bool) -> None:
        """Add a change. A key with values in several partitions counts as changed, so that the loop gets its error."""
        with self._lock:
            seen = self._changes.get(key, (old,))[0]
            if seen == new and not is_split:
                self._changes.pop(key, None)
            else:
                self._changes[key] = seen, new

    def take(self) -> Entry | None:
        """Remove the oldest change, if any."""
        with self._lock:
            if not self._changes:
                return None
            key, (_, value) = self._changes.popitem(last=False)
            return key, value
