"""Ottla answers valid and invalid requests like Apache Kafka (oracle.json; differences.py)."""

import asyncio
import random
from collections.abc import Iterator
from typing import Any

import pytest

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.compat.differences import DIFFERENCES
from tests.compat.oracle import SCENARIOS, ask, recorded
from tests.compat.settings import LIKE_KAFKA

SETTINGS = {**LIKE_KAFKA, "group.initial.rebalance.delay.ms": "0"}


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Three nodes."""
    base_port = free_base_port(3, random.Random())
    made = LocalCluster.init(tmp_path_factory.mktemp("oracle") / "cluster", base_port=base_port, settings=SETTINGS)
    try:
        asyncio.run(made.up())
        yield ",".join(node.kafka for node in made.nodes)
    finally:
        made.down()


def different(answers: dict[str, Any], expected: dict[str, Any]) -> dict[str, Any]:
    return {
        name: {"expected": expected.get(name), "answered": answer}
        for name, answer in answers.items()
        if answer != expected.get(name)
    }


@pytest.mark.level("ci")
def test_everything_is_answered_as_apache_kafka_does(bootstrap: str) -> None:
    expected = recorded() | {name: answer for name, (answer, _) in DIFFERENCES.items()}
    assert len(SCENARIOS) > 100
    assert different(ask(bootstrap), expected) == {}


@pytest.mark.level("ci")
def test_listed_differences_still_differ_from_kafka() -> None:
    """A difference that no longer exists must be removed from the list."""
    known = recorded()
    assert [name for name, (answer, _) in DIFFERENCES.items() if answer == known[name]] == []
