"""Context managers that a framework needs around each call of a handler. `ottla.django` sets them."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager

in_thread: Callable[[], AbstractContextManager[object]] | None = None
"""Entered around a plain handler or dependency, in the thread that calls it."""
in_task: Callable[[], AbstractAsyncContextManager[object]] | None = None
"""Entered around a call that may run async functions of the user."""
on_stop: Callable[[], None] | None = None
"""Called in a thread when an app has stopped, to release what idle threads still hold."""
