"""`ottla cluster unregister` right after a node was stopped: its session is not over yet."""

from types import SimpleNamespace
from typing import Self

import pytest

from ottla.cli.unregister import unregister


class Dying:
    """An Admin that reports node 4 as fenced from the second `describe_cluster` on."""

    def __init__(self, _bootstrap: str) -> None:
        self.looks = 0

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None: ...

    async def describe_cluster(self) -> SimpleNamespace:
        self.looks += 1
        return SimpleNamespace(brokers=[SimpleNamespace(node_id=4, fenced=self.looks > 1)])

    async def unregister_broker(self, _node: int) -> None:
        assert self.looks > 1, "node 4 lives"

    async def topics(self) -> list[object]:
        return []


def test_a_node_that_just_stopped_can_be_unregistered(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("ottla.client.admin.Admin", Dying)
    unregister(4, "nowhere", json=False)
    assert "node 4 is no longer in the cluster" in capsys.readouterr().out
