"""A group that clients pull from, without its consumer."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest

from ottla.cluster.messaging.consumers import pulled_group
from ottla.cluster.messaging.consumers.consumer_state import ConsumerState
from ottla.cluster.messaging.consumers.pulled_group import PulledGroup


class Leaver:
    """A consumer that needs a moment to leave its group."""

    def __init__(self) -> None:
        self.changed = asyncio.Event()
        self.state = ConsumerState()
        self.commits = self

    def leave(self, max_wait_s: float) -> None:
        assert not self.state.is_leaving, "it leaves already"
        assert max_wait_s == 0
        self.state.apply_event("leave")
        self.changed.set()
        asyncio.get_running_loop().call_later(0.01, self._end)

    def _end(self) -> None:
        self.state.apply_event("end")
        self.changed.set()

    def take_outcomes(self) -> tuple[list[str], list[str]]:
        return [], []


def test_an_idle_group_leaves_once_without_blocking(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pulled_group, "IDLE_S", 0.0)

    async def run() -> None:
        consumer: Any = Leaver()
        group = PulledGroup(consumer, Mock())
        await group.run_until_idle()
        assert group.is_over

    asyncio.run(run())
