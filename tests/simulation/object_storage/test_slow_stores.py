"""A slow or throttling store delays backups, and only one that is down or hangs makes them fail."""

import asyncio
from random import Random

import pytest

from ottla.cluster.object_storage.leaders import uploads
from ottla.object_store.limited_store import THROTTLED_MAX_S, LimitedStore
from ottla.object_store.store import ObjectStoreError
from ottla.simulator.cluster import until
from ottla.simulator.object_store import SimObjectStores
from tests.simulation.object_storage.backed_up import URL, BackedUpCluster, backed_up_cluster, restored
from tests.simulation.topic_cluster import numbered

pytestmark = pytest.mark.virtual_time

OBJECT = bytes(8 << 20)


def now_s() -> float:
    return asyncio.get_running_loop().time()


async def assert_no_failures(cluster: BackedUpCluster) -> None:
    points = await cluster.broker.object_storage.runtime.catalog.restore_points(URL)
    assert not any(point.incomplete_partitions for point in points)
    assert not any(broker.object_storage.failed_requests for broker in cluster.brokers())
    assert await cluster.problems() == []


@pytest.mark.parametrize(("nodes", "bytes_per_s"), [(1, 20_000), (3, 60_000)])
async def test_a_slow_link_catches_up(nodes: int, bytes_per_s: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uploads, "CHUNK_BYTES", 1 << 20)
    monkeypatch.setattr(uploads, "OBJECT_BYTES", 8 << 20)
    async with backed_up_cluster(nodes) as cluster:
        await cluster.create({}, partitions=4)
        await cluster.back_up()
        cluster.stores.uplink.bytes_per_s = bytes_per_s
        for number in range(4):
            await cluster.write("x" * 900_000, number=number)
        limit_s = 1.2 * 4 * 900_000 / bytes_per_s
        creation = asyncio.ensure_future(cluster.broker.object_storage.create_restore_point(limit_s))
        await until(lambda: len(cluster.objects()) > 0, limit_s, "the first object")
        await cluster.broker.object_storage.check_store(URL)
        await creation
        await assert_no_failures(cluster)


@pytest.mark.parametrize(("nodes", "partitions", "requests_per_s"), [(1, 100, 50), (3, 6, 1)])
async def test_throttling_is_waited_out(nodes: int, partitions: int, requests_per_s: int) -> None:
    async with backed_up_cluster(nodes) as cluster:
        await cluster.create({}, partitions=partitions)
        await cluster.back_up()
        cluster.stores.requests_per_s = requests_per_s
        for number in range(partitions):
            await cluster.fill(range(2), number=number)
        assert await cluster.problems_of(await cluster.back_up()) == []
        assert cluster.stores.throttled
        await assert_no_failures(cluster)
        async with restored(cluster) as successor:
            assert await successor.read(number=partitions - 1) == numbered(range(2))


async def test_small_partitions_are_verified_at_the_same_time() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({}, partitions=20)
        for number in range(20):
            await cluster.fill(range(2), number=number)
        point = await cluster.back_up()
        cluster.lose_object(0)
        cluster.stores.latency_s, began_s = 1.0, now_s()
        assert len(await cluster.problems_of(point)) == 1
        assert now_s() - began_s < 20


async def test_a_store_that_hangs_is_a_problem() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.configure({"backup.interval.ms": "10000"}, None)
        await cluster.until_healthy()
        cluster.stores.latency_s = 1e6
        await cluster.until_problem("no response within 30 s")
        cluster.stores.latency_s = 0.01
        await cluster.until_healthy()


def limited_store() -> tuple[SimObjectStores, LimitedStore]:
    stores = SimObjectStores(Random(1))
    return stores, LimitedStore(stores.open_store(1, URL), Random(1))


@pytest.mark.parametrize("bytes_per_s", [700_000, 50_000, 5000])
async def test_transfers_follow_a_link_that_becomes_slow(bytes_per_s: int) -> None:
    stores, store = limited_store()
    await asyncio.gather(*(store.put(f"{number}", OBJECT) for number in range(8)))
    stores.downlink.bytes_per_s = 1e8
    await asyncio.gather(*(store.get(f"{number}", 0, len(OBJECT)) for number in range(8)))
    stores.downlink.bytes_per_s, began_s = bytes_per_s, now_s()
    await asyncio.gather(*(store.get(f"{number}", 0, len(OBJECT)) for number in range(8)))
    assert now_s() - began_s < 1.5 * 8 * len(OBJECT) / bytes_per_s


async def test_a_reader_does_not_wait_behind_all_throttled_uploads() -> None:
    stores, store = limited_store()
    stores.requests_per_s = 50
    writing, began_s = asyncio.gather(*(store.put(f"{number}", b"1") for number in range(1000))), now_s()
    await until(lambda: f"{URL}/0" in stores.objects, 5, "the first object")
    for _ in range(50):
        await store.get("0", 0, 1)
    assert not writing.done()
    assert now_s() - began_s < 0.7 * 1000 / 50
    await writing


async def test_a_fast_store_gets_many_requests_again_after_throttling() -> None:
    stores, store = limited_store()
    stores.requests_per_s, stores.latency_s, began_s = 50, 0.05, now_s()
    await asyncio.gather(*(store.put(f"{number}", b"1") for number in range(1000)))
    assert now_s() - began_s < 1.3 * 1000 / 50
    assert stores.throttled < 700
    stores.requests_per_s, began_s = 1e6, now_s()
    await asyncio.gather(*(store.get(f"{number}", 0, 1) for number in range(1000)))
    assert now_s() - began_s < 3


@pytest.mark.parametrize(
    ("fault", "value", "reason", "limit_s"),
    [
        ("latency_s", 1e6, "no response", 41),
        ("requests_per_s", 0, "SlowDown", THROTTLED_MAX_S + 10),
        ("is_down", True, "503", 1),
    ],
)
async def test_an_outage_fails_all_requests_soon(fault: str, value: float, reason: str, limit_s: float) -> None:
    stores, store = limited_store()
    setattr(stores, fault, value)
    async with asyncio.timeout(limit_s):
        errors = await asyncio.gather(*(store.put(f"{key}", OBJECT) for key in range(20)), return_exceptions=True)
    assert all(isinstance(error, ObjectStoreError) and reason in str(error) for error in errors)
    assert store.capacity.requests == 0


async def test_a_write_whose_outcome_is_unknown_is_not_repeated() -> None:
    stores, store = limited_store()
    stores.failure_rate = 1
    for number in range(10):
        with pytest.raises(ObjectStoreError):
            await store.put(f"{number}", b"1")
    assert stores.requests["put"] == 10


async def test_cancelled_requests_leave_their_places() -> None:
    stores, store = limited_store()
    stores.uplink.bytes_per_s = 1000
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(1):
            await asyncio.gather(*(store.put(f"{number}", OBJECT) for number in range(4)))
    stores.uplink.bytes_per_s, began_s = 1e9, now_s()
    await store.put("last", OBJECT)
    assert now_s() - began_s < 20
    assert store.capacity.requests == 0
