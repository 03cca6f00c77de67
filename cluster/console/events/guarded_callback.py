"""Keeps a bug in the console's callbacks from ending a node. All nodes see the same changes, so it could end all."""

from collections.abc import Callable

from ottla.common.callbacks import Callbacks
from ottla.common.node_log import get_logger

log = get_logger("console")


def attach_guarded[*Details](
    callbacks: Callbacks[*Details], note: Callable[[*Details], None]
) -> Callable[[*Details], None]:
    """Add a callback that is removed when it fails. Returns it, for `discard`."""

    def guarded(*details: *Details) -> None:
        try:
            note(*details)
        except Exception:
            callbacks.discard(guarded)
            log.exception("the console may lack some events until this node restarts: this is a bug in Ottla")

    callbacks.add(guarded)
    return guarded
