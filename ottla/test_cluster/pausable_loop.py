"""An event loop that can pause one of several nodes while the others continue.

Everything that a node does runs in the context of its tasks, which contains its id. The loop holds back the callbacks
of a paused node: its timers, its results, its reads from sockets. To others the node looks like a process under
SIGSTOP: connections stay open, the kernel accepts new ones, and nothing responds.
"""

import asyncio
import selectors
from collections import deque
from contextvars import ContextVar
from typing import Any

from ottla.common.clock import RealTimeLoop

NODE: ContextVar[int] = ContextVar("ottla_node")
"""The id of the node that a task belongs to."""


class PausableCallbacks(deque[Any]):
    """The callbacks that run next. Those of paused nodes are held back."""

    def __init__(self) -> None:
        super().__init__()
        self.held: dict[int, list[asyncio.Handle]] = {}

    def append(self, handle: asyncio.Handle) -> None:
        """Queue a callback, or hold it back when its node is paused. BaseEventLoop passes all due callbacks here."""
        held = self.held.get(_node(handle)) if self.held else None
        if held is None:
            super().append(handle)
        else:
            held.append(handle)


class PausableLoop(RealTimeLoop):
    """An event loop that runs several nodes. `pause` and `resume` must be called on the loop itself."""

    _selector: selectors.BaseSelector

    def __init__(self) -> None:
        super().__init__()
        self._ready = PausableCallbacks()
        self._unregistered: dict[int, list[selectors.SelectorKey]] = {}

    def pause(self, node: int) -> None:
        """Hold back all callbacks of a node from now on."""
        self._ready.held.setdefault(node, [])
        self._unregistered.setdefault(node, [])

    def resume(self, node: int) -> None:
        """Run the callbacks that were held back, and continue as usual."""
        held = self._ready.held.pop(node, [])
        for key in self._unregistered.pop(node, []):
            self._selector.register(key.fileobj, key.events, key.data)
        for handle in held:
            self._ready.append(handle)

    def _process_events(self, event_list: list[tuple[selectors.SelectorKey, int]]) -> None:
        """Unregister sockets of paused nodes until `resume`: they stay readable and would keep the loop busy."""
        if self._unregistered:
            event_list = [event for event in event_list if not self._unregister_if_paused(event[0])]
        super()._process_events(event_list)  # type: ignore[misc]  # typeshed does not know it

    def _unregister_if_paused(self, key: selectors.SelectorKey) -> bool:
        for handle in key.data:
            unregistered = None if handle is None else self._unregistered.get(_node(handle))
            if unregistered is not None:
                self._selector.unregister(key.fileobj)
                unregistered.append(key)
                return True
        return False


def _node(handle: asyncio.Handle) -> int:
    """Return the node that a callback belongs to, or -1 for none."""
    return handle._context.get(NODE, -1)  # type: ignore[attr-defined,no-any-return]  # noqa: SLF001
