"""Consumers that read from followers (KIP-392), under faults: no read is rolled back there either."""

from typing import Any

import pytest
from msgspec.structs import replace

from ottla.chaos.scenario import Workload
from ottla.cluster.replication.partition import FollowerState
from ottla.cluster.services.fetch import Fetched, FetchService
from ottla.lab.loop import simulate
from ottla.storage.errors import OffsetOutOfRangeError
from tests.callers import ANYBODY
from tests.seeds import seeds
from tests.simulation.chaos import random_faults, run_scenario

# The consumer is in the rack of node 2, which follows at least two of the partitions at first.
WORKLOAD = Workload(partitions=3, rate=30, producers=("kafka",), consumers=("kafka-follower",), groups=())


@pytest.mark.level("ci")
@pytest.mark.parametrize("seed", seeds(32, first=5000))
def test_nothing_read_from_a_follower_is_taken_back(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    read, results, from_followers = FetchService.read, list[Fetched](), list[Fetched]()

    def recording(service: FetchService, *args: Any, **kwargs: Any) -> Fetched:
        result = read(service, *args, **kwargs)
        results.append(result)
        if result.batches and isinstance(service.partition(ANYBODY, *result[:2]).role, FollowerState):
            from_followers.append(result)
        return result

    monkeypatch.setattr(FetchService, "read", recording)
    simulate(run_scenario(replace(random_faults(seed, 5), workload=WORKLOAD)))
    assert from_followers
    for result in results:
        # An offset that was reached by reading exists on every later leader, and is in range for followers.
        assert not isinstance(result.error, OffsetOutOfRangeError)
        assert not result.batches or result.next_offset <= result.high_watermark
        assert result.read_from in (-1, 2)
