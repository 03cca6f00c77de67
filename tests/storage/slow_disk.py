"""Finds the reads for which the event loop would wait."""

import inspect
import traceback

import pytest

from ottla.simulator.disk import SimFile

READ_S = 0.05


def record_blocking_reads(patch: pytest.MonkeyPatch) -> list[list[str]]:
    """Return a list that gets the callers of each read of evicted bytes that no thread would do."""
    read, stacks = SimFile.read, list[list[str]]()

    def recording(file: SimFile, position: int, length: int) -> memoryview:
        callers = [frame.f_code.co_name for frame, _ in traceback.walk_stack(inspect.currentframe())]
        if position < file.node.evicted_bytes and not {"read_in_thread", "work", "in_background"} & set(callers):
            stacks.append(callers[:8])
        return read(file, position, length)

    patch.setattr(SimFile, "read", recording)
    return stacks
