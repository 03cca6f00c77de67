"""Consumers that read from followers (KIP-392), under faults: no read is rolled back there either."""

from typing import Any

import pytest
from msgspec.structs import replace

from ottla.chaos.scenario import ChaosScenario, Workload
from ottla.chaos.targets.simulated import SimulatedTarget
from ottla.client.producer import Producer
from ottla.cluster.counters import TrafficCounters
from ottla.cluster.replication.partition_state import FollowerState
from ottla.cluster.services.fetch import FetchClient, Fetched, FetchPosition, FetchService
from ottla.simulator.cluster import until
from ottla.simulator.loop import simulate
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import OffsetOutOfRangeError
from tests.simulation.chaos import random_faults, run_scenario
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds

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


@pytest.mark.virtual_time
async def test_a_consumer_is_not_sent_to_a_follower_that_has_deleted_its_offset() -> None:
    """A leader may have missed a deletion. The follower would send the consumer back to it, again and again."""

    target = SimulatedTarget(ChaosScenario(), 0)
    cluster = target.cluster
    await cluster.found()
    await target.admin.create_topic("t", 1, 3, {})
    async with Producer(target.grpc) as producer:
        await producer.send("t", b"deleted")
    leader_id, follower_id, _ = (await target.admin.layouts(1, "t"))[0].replicas
    leader, follower = (cluster.brokers()[node - 1] for node in (leader_id, follower_id))
    (replica,) = follower.replicas.partitions.values()
    await until(lambda: replica.high_watermark == 1, 5, "the follower's high watermark")
    replica.log.state.advance_local_start(1)
    await target.perform("stop", follower_id)
    await target.perform("start", follower_id)

    def read_from(offset: int) -> int:
        reader = FetchClient(any_replica=True, near=lambda node: node == follower_id)
        position = FetchPosition("t", 0, offset, -1, 1000)
        return (
            FetchService(leader.partitions, TrafficCounters())
            .read(ANYBODY, position, 1000, reader=reader, reads=BLOCKING)
            .read_from
        )

    await until(lambda: cluster.is_whole() and read_from(1) == follower_id, 30, "the follower's return")
    assert read_from(0) == -1
    await target.close()
