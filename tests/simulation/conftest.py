"""Simulations run without log lines, which would take most of the time, and by no clock but their own."""

import logging
from collections.abc import Iterator

import pytest
import structlog

from ottla.cluster.event_loop import yield_budget


@pytest.fixture(autouse=True)
def _silence() -> Iterator[None]:
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    yield
    structlog.reset_defaults()


@pytest.fixture(autouse=True)
def _equal_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Equal seeds make equal runs, however busy the machine is: who holds the loop for long is nobody's business."""
    monkeypatch.setattr(yield_budget, "HELD_S", float("inf"))
