"""examples/shop under faults: each order is charged once, in order per customer."""

import asyncio
from pathlib import Path

import pytest

from ottla.local.cluster import LocalCluster
from tests.integration.day.day import Day
from tests.ottla.database.postgres import Postgres

DAY_S = 120.0
"""`make day` takes ten minutes."""
FAULTS_MIN = 10

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("postgresql")]


def test_a_day_in_the_life_of_a_shop(own_cluster: LocalCluster, tmp_path: Path) -> None:
    postgres = Postgres.found()
    postgres.start()
    try:
        day = Day(tmp_path, own_cluster, postgres, seed=1, length_s=DAY_S)
        asyncio.run(day.live(quiet=False))
    finally:
        postgres.remove()
    assert not day.problems, day.report()
    assert day.timeline.faults.total() >= FAULTS_MIN, "the day was too quiet"
