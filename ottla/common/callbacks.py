"""Lists of callbacks that run when something happens."""

from collections.abc import Callable


class Callbacks[*Details]:
    """Calls all registered callbacks in the order of their registration; a set's order would differ from run to run."""

    def __init__(self) -> None:
        self._callbacks: dict[Callable[[*Details], None], None] = {}

    def __len__(self) -> int:
        return len(self._callbacks)

    def add(self, callback: Callable[[*Details], None]) -> None:
        """Register a callback."""
        self._callbacks[callback] = None

    def discard(self, callback: Callable[[*Details], None]) -> None:
        """Remove a callback; does nothing if it is not registered."""
        self._callbacks.pop(callback, None)

    def clear(self) -> None:
        """Remove all callbacks."""
        self._callbacks.clear()

    def run(self, *details: *Details) -> None:
        """Call all callbacks that are registered now. They must neither block nor raise."""
        for callback in tuple(self._callbacks):
            callback(*details)
