"""Waits for the programs in examples/."""

import time
from pathlib import Path

from tests.compat.messaging.programs import received
from tests.support.timeouts import LIMIT_S


def until(output: Path, count: int) -> None:
    """Wait until the workers have received `count` distinct records."""
    deadline_s = time.monotonic() + LIMIT_S
    while len(set(received(output))) < count:
        errors = output.with_suffix(".errors").read_text("utf-8")[-2000:]
        assert time.monotonic() < deadline_s, f"{len(set(received(output)))} of {count}: {errors}"
        time.sleep(0.05)
