"""Lets an event loop react to the signals that ask a program to stop, also on Windows."""

import asyncio
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

if sys.platform == "win32":
    # Another process cannot send SIGTERM there. Service managers send Ctrl-C or Ctrl-Break.
    STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGBREAK)
else:
    STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)


@contextmanager
def on_stop_signal(first: Callable[[], object], *, later: Callable[[], object] | None = None) -> Iterator[None]:
    """Call `first` in the running event loop after SIGTERM or Ctrl-C. Use it in the main thread.

    `later` is called for each further signal. Without it, a further Ctrl-C ends the program, and a further SIGTERM is
    ignored: a child process may get one from a service manager such as systemd, and another from its parent.
    """

    def handle_first() -> None:
        for number in STOP_SIGNALS:
            ignore = (lambda: None) if number == signal.SIGTERM else None
            _set_handler(number, later or ignore)
        first()

    if sys.platform == "win32":
        # A signal wakes the loop through a socket. If that is busy, the loop wakes anyway: print no traceback.
        signal.set_wakeup_fd(signal.set_wakeup_fd(-1), warn_on_full_buffer=False)
    for number in STOP_SIGNALS:
        _set_handler(number, handle_first)
    try:
        yield
    finally:
        for number in STOP_SIGNALS:
            _set_handler(number, None)


def _set_handler(number: signal.Signals, callback: Callable[[], object] | None) -> None:
    loop = asyncio.get_running_loop()
    if sys.platform == "win32":
        # Its event loops lack `add_signal_handler`.
        default = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
        signal.signal(number, default if callback is None else lambda *_: loop.call_soon_threadsafe(callback))
    elif callback is None:
        loop.remove_signal_handler(number)
    else:
        loop.add_signal_handler(number, callback)
