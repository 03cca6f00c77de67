"""Describes and measures the machine that runs a test, because an overloaded host looks like a slow cluster."""

import asyncio
import os
import platform
from importlib.metadata import version

from ottla.chaos.checkers.host import SAMPLE_S
from ottla.chaos.history import HostObserved
from ottla.chaos.recorder import HistoryRecorder
from ottla.common.wording import counted

TICK_S = 0.05


def describe_host(*packages: str) -> dict[str, str]:
    """Return the machine and the versions of Python, Ottla and other packages."""
    cores = counted(os.cpu_count() or 1, "core")
    return {
        "versions": ", ".join(f"{package} {version(package)}" for package in ("ottla", "grpcio", *packages)),
        "host": f"Python {platform.python_version()}, {platform.system()} {platform.machine()}, {cores}",
    }


async def observe_host(recorder: HistoryRecorder) -> None:
    """Record the load, and the sum of a timer's delays, once a second until cancelled."""
    while True:
        stall, began = 0.0, recorder.now()
        while recorder.now() - began < SAMPLE_S:
            due = recorder.now() + TICK_S
            await asyncio.sleep(TICK_S)
            stall += max(0.0, recorder.now() - due)
        load = os.getloadavg()[0] / (os.cpu_count() or 1)
        recorder.record(HostObserved(recorder.now(), round(stall, 3), round(load, 2)))
