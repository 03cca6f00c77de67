"""Keeps a bug in the console's callbacks from ending a node. All nodes see the same changes, so it could end all."""

from collections.abc import Callable
from typing import Generic

from ottla.callbacks import Callbacks, Details
from ottla.node_log import get_logger

log = get_logger("console")


class GuardedCallback(Generic[*Details]):
    """A callback that is removed when it fails."""

    def __init__(self, callbacks: Callbacks[*Details], note: Callable[[*Details], None]) -> None:
        self._callbacks = callbacks
        self._note = note

    def attach_callback(self) -> None:
        """Add it to its list."""
        self._callbacks.add(self._run_callback)

    def detach_callback(self) -> None:
        """Remove it from its list, if it is there."""
        self._callbacks.discard(self._run_callback)

    def _run_callback(self, *details: *Details) -> None:
        try:
            self._note(*details)
        except Exception:
            self.detach_callback()
            log.exception("the console may lack some events until this node restarts: this is a bug in Ottla")
