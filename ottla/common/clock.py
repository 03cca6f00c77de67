"""The clock that all parts of a node share, and the time in programs whose tests replace Python's clocks."""

import asyncio
import importlib.util
import time
from contextvars import ContextVar
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    real_time = time
else:
    # Tools such as freezegun replace the functions of the module `time`, and all references to them in other modules.
    _spec = importlib.util.find_spec("time")
    real_time = importlib.util.module_from_spec(_spec)
    _spec.loader.exec_module(real_time)
"""The standard module `time`, in which tests cannot stop the clock."""

IS_SIMULATED: ContextVar[bool] = ContextVar("ottla_is_simulated", default=False)
"""Whether this task runs in virtual time. Decisions must then ignore `real_time`, so that a seed can be replayed."""

SIMULATED_EPOCH_MS = 1_700_000_000_000


def wall_ms() -> int:
    """Return milliseconds since the epoch. In a simulation they advance with the virtual time."""
    if IS_SIMULATED.get():
        return SIMULATED_EPOCH_MS + int(asyncio.get_running_loop().time() * 1000)
    return time.time_ns() // 1_000_000


class RealTimeLoop(asyncio.SelectorEventLoop):
    """An event loop whose timers expire also while a test has stopped the clock."""

    def time(self) -> float:
        """Return monotonic seconds."""
        return real_time.monotonic()


class Clock(Protocol):
    """Tells the time: monotonic for every decision, wall clock for the timestamps on records."""

    def now_s(self) -> float:
        """Return seconds since an arbitrary moment; they never go back."""
        ...

    def now_ms(self) -> int:
        """Return the same time in whole milliseconds."""
        ...

    def wall_ms(self) -> int:
        """Return milliseconds since the epoch, for record timestamps and retention only."""
        ...

    def shown_ms(self) -> int:
        """Return the time by this machine's clock. It differs from `wall_ms` while the other nodes dispute it."""
        ...

    @property
    def may_delete(self) -> bool:
        """Whether the wall clock is reliable enough to delete expired data by it."""
        ...
