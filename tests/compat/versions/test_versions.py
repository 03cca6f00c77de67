"""Every advertised version of every API answers valid and odd requests like Apache Kafka."""

import asyncio
import random
from pathlib import Path

import pytest

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.compat.settings import LIKE_KAFKA
from tests.compat.versions.differences import DIFFERENCES, FAILS, KAFKA_FAILS
from tests.compat.versions.sweep import SETTINGS, ask, by_name, cases, recorded


def test_every_advertised_version_was_recorded() -> None:
    """After a change of the versions, record them again as sweep.py says."""
    assert set(cases()) - recorded().keys() == set()


@pytest.mark.level("nightly")
def test_every_version_has_kafkas_outcome(tmp_path: Path) -> None:
    base_port = free_base_port(1, random.Random())
    cluster = LocalCluster.init(tmp_path / "cluster", nodes=1, base_port=base_port, settings=SETTINGS | LIKE_KAFKA)
    try:
        asyncio.run(cluster.up())
        outcomes = ask(cluster.nodes[0].kafka)
    finally:
        cluster.down()
    kafka, unexplained, explaining = recorded(), {}, set()
    for case, outcome in outcomes.items():
        if outcome == kafka[case] or (KAFKA_FAILS.search(kafka[case]) and not FAILS.search(outcome)):
            continue
        differences = {difference for difference in DIFFERENCES if difference.explains(case, outcome)}
        explaining |= differences
        if not differences:
            unexplained[case] = f"Kafka: {kafka[case]}; Ottla: {outcome}"
    assert by_name(unexplained) == {}
    assert set(DIFFERENCES) - explaining == set(), "these differences no longer exist"
