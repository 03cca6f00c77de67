"""Leaders that lack uploaded records: after an unclean election, and after `ottla quorum recover`."""

import asyncio

import pytest

from ottla.cluster.object_storage.keys import TAIL, ObjectName
from ottla.cluster.object_storage.leaders import uploads
from ottla.cluster.replication.read_replica import ReplicaBehindError
from ottla.cluster.services.fetch import FetchClient, FetchPosition, Isolation
from ottla.cluster.services.offsets import OffsetQuery
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.object_store.store import ObjectStoreError
from ottla.records.stream import decode_batches
from ottla.simulator.cluster import until
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.producers.errors import ConcurrentTransactionsError
from tests.simulation.brokers import TOPIC
from tests.simulation.lost_metadata.operator import LostMetadata
from tests.simulation.object_storage.backed_up import (
    COMPACTED,
    LIMIT_S,
    SMALL_SEGMENTS,
    TIERED,
    BackedUpCluster,
    backed_up_cluster,
    collect_garbage,
    restored,
)
from tests.simulation.topic_cluster import numbered, retried
from tests.simulation.transactions.clients import RawProducer
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

UNCLEAN = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}


async def create_on(cluster: BackedUpCluster, replicas: tuple[int, ...], configs: dict[str, str]) -> None:
    await cluster.change(CreateTopics(topics=(NewTopic(name=TOPIC, assignments=(replicas,), configs=configs),)))
    await cluster.offset_of(OffsetQuery.LATEST)


async def until_freed(cluster: BackedUpCluster, offset: int) -> None:
    await until(lambda: cluster.replica().log.local_start_offset >= offset, LIMIT_S, "the local retention")


@pytest.mark.parametrize("kept", [0, 20])
async def test_an_unclean_election_keeps_the_logs_although_the_store_is_lost(kept: int) -> None:
    async with backed_up_cluster(3) as cluster:
        await create_on(cluster, (1, 2), SMALL_SEGMENTS | UNCLEAN)
        await cluster.fill(range(kept))
        await cluster.kill(2)
        await cluster.fill(range(kept, 30))
        await cluster.back_up()
        await cluster.kill(1)
        cluster.stores.is_down = True
        cluster.stores.objects.clear()
        await cluster.start(2)
        assert await cluster.write("new") == 30
        offset = 0
        while offset < kept:
            offset = (await cluster.fetch_once(offset)).next_offset
        assert offset == kept
        cluster.stores.is_down = False
        await cluster.until_problem(f"offsets {kept} to 29 of t-0")
        with pytest.raises(ObjectStoreError, match="to 29 of t-0 cannot be read"):
            await cluster.fetch_once(kept)
        await cluster.start(1)
        await until(lambda: len(cluster.replica().leader().isr) == 2, LIMIT_S, "the old leader")
        strays = await next(broker for broker in cluster.brokers() if broker.node_id == 1).replicas.stray_logs.all()
        assert [(stray.start_offset, stray.end_offset) for stray in strays] == [(kept, 30)]
        await cluster.configure({"remote.storage.url": "s3://new"}, None)
        assert await cluster.accept_losses() == [range(kept, 30)]
        await cluster.until_healthy()
        assert await cluster.read() == numbered(range(kept)) | {30: "new"}


async def test_a_lookup_by_time_finds_the_records_that_an_unclean_leader_lacks() -> None:
    async with backed_up_cluster(3) as cluster:
        await create_on(cluster, (1, 2), UNCLEAN)
        await cluster.write("local", at_ms=10)
        await cluster.kill(2)
        await cluster.write("remote", at_ms=40)
        await cluster.back_up()
        await cluster.kill(1)
        await cluster.start(2)
        await cluster.write("local", at_ms=30)
        assert [await cluster.offset_of(OffsetQuery.TIMESTAMP, at_ms) for at_ms in (10, 20)] == [0, 1]
        assert await cluster.offset_of(OffsetQuery.MAX_TIMESTAMP) == 1


async def test_a_follower_with_old_metadata_lets_no_reader_skip_uploaded_records() -> None:
    async with backed_up_cluster(3) as cluster:
        await create_on(cluster, (1, 2), UNCLEAN)
        await cluster.kill(2)
        await cluster.write("remote")
        await cluster.back_up()
        before = cluster.replica().remote
        await cluster.kill(1)
        await cluster.start(2)
        await cluster.write("new")
        await cluster.start(1)
        await until(lambda: len(cluster.replica().leader().isr) == 2, LIMIT_S, "the old leader")
        follower = next(broker for broker in cluster.brokers() if broker.node_id == 1)
        position, reader = FetchPosition(TOPIC, 0, 0, -1, 1000), FetchClient(any_replica=True)
        assert not isinstance(
            follower.fetch.read(ANYBODY, position, 1000, reader=reader, reads=BLOCKING).error, ReplicaBehindError
        )
        cluster.replica(broker=follower).remote = before
        assert isinstance(
            follower.fetch.read(ANYBODY, position, 1000, reader=reader, reads=BLOCKING).error, ReplicaBehindError
        )


def is_led_by(cluster: BackedUpCluster, node_id: int) -> bool:
    return cluster.broker.image.topics_by_name[TOPIC].partitions[0].leader == node_id


async def lose_metadata(cluster: BackedUpCluster, known: int) -> None:
    """Node 3 has missed the uploads from the offset `known` to 100, and the other nodes are down."""
    await cluster.fill(range(known))
    await until_freed(cluster, known)
    await cluster.kill(3)
    await cluster.fill(range(known, 100))
    await until_freed(cluster, 100)
    producer = await RawProducer(cluster, is_v2=True).init()
    await producer.send("open")
    await cluster.back_up()
    assert any(TAIL in key for key in cluster.objects())
    await cluster.kill(1, 2)


@pytest.mark.parametrize(("replicas", "known"), [((1, 2, 3), 0), ((1, 2, 3), 10), ((1, 2), 0), ((1, 2), 10)])
async def test_a_recovery_of_the_quorum_keeps_the_tiered_records(replicas: tuple[int, ...], known: int) -> None:
    async with backed_up_cluster(3) as cluster:
        await create_on(cluster, replicas, TIERED | {"min.insync.replicas": "1"})
        await RawProducer(cluster, is_v2=True).init()
        await lose_metadata(cluster, known)
        operator = LostMetadata(cluster)
        await operator.recover(3)
        # Otherwise a replica that returns in time would win the election with its longer log.
        await until(lambda: 3 not in replicas or is_led_by(cluster, 3), LIMIT_S, "a leader")
        await operator.join(1, 2)
        # The survivor lacks the record of the open transaction, which only a restore point has.
        assert await cluster.write("new") == (100 if 3 in replicas else 101)
        assert (await cluster.read()).items() >= numbered(range(100)).items()


@pytest.mark.parametrize("goes_on", [False, True])
async def test_only_tiered_topics_wait_for_the_store_after_a_recovery(goes_on: bool) -> None:
    async with backed_up_cluster(3) as cluster:
        await create_on(cluster, (1, 2, 3), TIERED | {"min.insync.replicas": "1"})
        await cluster.create({"min.insync.replicas": "1"}, "plain")
        await RawProducer(cluster, is_v2=True).init()
        await lose_metadata(cluster, 0)
        cluster.stores.is_down = True
        await LostMetadata(cluster).recover(3)
        await cluster.write("served", topic="plain")
        await cluster.until_problem("t-0 cannot look for its objects")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(cluster.write("refused"), 20)
        if goes_on:
            assert await cluster.accept_losses() == [None]
        else:
            cluster.stores.is_down = False
        assert await cluster.write("new") == (0 if goes_on else 100)


async def test_objects_are_not_collected_while_their_partition_waits_for_its_search() -> None:
    async with backed_up_cluster(3) as cluster:
        await cluster.configure({"backup.retention.ms": "0"}, None)
        await create_on(cluster, (1, 2), TIERED)
        await RawProducer(cluster, is_v2=True).init()
        await lose_metadata(cluster, 0)
        operator = LostMetadata(cluster)
        await operator.recover(3)
        for key in [key for key in cluster.stores.objects if "restore-points" in key]:
            del cluster.stores.objects[key]
        await collect_garbage(cluster, after_a_day=True)
        await operator.join(1, 2)
        assert (await cluster.read()).items() >= numbered(range(100)).items()


async def test_a_search_does_not_adopt_the_upload_of_a_replaced_history() -> None:
    async with backed_up_cluster(3) as cluster:
        await create_on(cluster, (1, 2), TIERED | UNCLEAN | {"local.retention.bytes": "1000000"})
        await cluster.kill(2)
        cluster.stores.latency_s = 1.0
        await cluster.fill(range(40))
        await until(cluster.objects, LIMIT_S, "an object that is not committed")
        await cluster.kill(1)
        cluster.stores.is_down, cluster.stores.latency_s = True, 0.01
        await cluster.start(2)
        assert await cluster.write("new") == 0
        await cluster.kill(2, 3)
        cluster.stores.is_down = False
        await LostMetadata(cluster).recover(2)
        assert await cluster.write("next") == 1
        assert await cluster.read() == {0: "new", 1: "next"}


async def test_retention_does_not_pass_local_records_whose_adopted_object_is_damaged() -> None:
    async with backed_up_cluster(3) as cluster:
        await create_on(cluster, (1, 2), TIERED | {"min.insync.replicas": "1"})
        await cluster.kill(3)
        await cluster.fill(range(20))
        await until_freed(cluster, 20)
        await cluster.configure({"local.retention.bytes": "1000000"})
        await asyncio.sleep(100)
        await cluster.fill(range(20, 22))
        await cluster.back_up()
        cluster.stores.objects[cluster.objects()[-1]] = b"damaged", 0
        await cluster.kill(1, 2)
        operator = LostMetadata(cluster)
        await operator.recover(3)
        await cluster.configure({"local.retention.bytes": "1000000", "retention.ms": "90000"})
        cluster.stores.damage_rate = 1
        await operator.join(1, 2)
        await until(lambda: cluster.replica().remote.start_offset, LIMIT_S, "retention")
        assert await cluster.read() == numbered(range(20, 22))


@pytest.mark.parametrize("commit", [False, True])
async def test_a_transaction_that_ends_among_the_missing_records_stays_whole(commit: bool) -> None:
    async with backed_up_cluster(5) as cluster:
        await create_on(cluster, (1, 2), UNCLEAN)
        await cluster.write("before")
        early, producer = [await RawProducer(cluster, is_v2=True, name=name).init() for name in ("early", "late")]
        await early.send("early")
        await producer.send("first")
        await early.end(commit=True)
        await cluster.write("between")
        await cluster.kill(2)
        await producer.send("second")
        await producer.end(commit=commit)
        await cluster.until_stable()
        await cluster.back_up()
        records = await cluster.read()
        await cluster.kill(1)
        await cluster.start(2)
        offset = await cluster.write("new")
        await cluster.until_stable()
        assert await cluster.read() == records | {offset: "new"}
        assert not cluster.replica().log.open_transactions


async def lose_marker(cluster: BackedUpCluster, producer: RawProducer, *, commit: bool) -> dict[int, str]:
    """Only the store has the end of the transaction at offset 0, and the next one with the other outcome.

    Returns the committed records. The node 1 is down, and the store, too.
    """
    await producer.init()
    await producer.send("first")
    await cluster.fill(range(1, 11))
    await cluster.back_up()
    await asyncio.sleep(1)
    await cluster.kill(2)
    await producer.end(commit=commit)
    await cluster.until_stable()
    await cluster.back_up()
    await producer.send("second")
    await producer.end(commit=not commit)
    await cluster.until_stable()
    await cluster.back_up()
    records = await cluster.read()
    await cluster.kill(1)
    cluster.stores.is_down = True
    await cluster.start(2)
    return records | {await cluster.write("new"): "new"}


async def uncommitted_end(cluster: BackedUpCluster) -> int:
    """Return where the first read of a consumer without isolation ends."""
    return (await retried(lambda: cluster.fetch_once(0, isolation=Isolation.READ_UNCOMMITTED))).next_offset


@pytest.mark.parametrize(("commit", "is_v2"), [(False, False), (True, False), (True, True)])
async def test_only_the_store_ends_a_transaction_whose_marker_the_leader_lacks(commit: bool, is_v2: bool) -> None:
    async with backed_up_cluster(5) as cluster:
        await create_on(cluster, (1, 2), UNCLEAN)
        producer = RawProducer(cluster, is_v2)
        records = await lose_marker(cluster, producer, commit=commit)
        assert await uncommitted_end(cluster) == 11
        await producer.add(0)
        with pytest.raises(ConcurrentTransactionsError, match="waits for the object store"):
            await producer.produce("third", 0)
        ending = asyncio.ensure_future(producer.end(commit=not commit))
        await cluster.until_problem("t-0 cannot end the transactions")
        await cluster.start(1)
        await until(lambda: len(cluster.replica().leader().isr) == 2, LIMIT_S, "the old leader")
        await cluster.kill(2)
        records[await cluster.write("after a failover")] = "after a failover"
        await asyncio.sleep(20)
        assert cluster.replica().last_stable_offset == 0
        cluster.stores.is_down = False
        await ending
        await cluster.start(2)
        await cluster.until_stable()
        assert await cluster.read() == records
        await cluster.back_up()
        await cluster.configure(TIERED)
        await until_freed(cluster, max(records))
        assert await cluster.read() == records


@pytest.mark.parametrize("lost_offset", [0, 11], ids=["record", "marker"])
async def test_either_a_record_or_the_marker_in_the_store_has_the_outcome(
    lost_offset: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(uploads, "CHUNK_BYTES", 1)
    monkeypatch.setattr(uploads, "OBJECT_CHUNKS_MAX", 1)
    async with backed_up_cluster(5) as cluster:
        await create_on(cluster, (1, 2), UNCLEAN)
        await lose_marker(cluster, RawProducer(cluster, is_v2=True), commit=True)
        for key in cluster.objects():
            if (name := ObjectName.parse(key)) and name.base_offset == lost_offset:
                del cluster.stores.objects[key]
        cluster.stores.is_down = False
        await cluster.until_stable()
        assert next(iter(decode_batches((await cluster.fetch_once(0)).batches))).value == b"first"


@pytest.mark.parametrize("keeps_next_transaction", [False, True])
async def test_a_transaction_whose_outcome_is_lost_hangs_and_is_reported(keeps_next_transaction: bool) -> None:
    async with backed_up_cluster(5) as cluster:
        await create_on(cluster, (1, 2), UNCLEAN)
        producer = RawProducer(cluster, is_v2=False)
        await lose_marker(cluster, producer, commit=False)
        for _ in cluster.objects()[keeps_next_transaction:]:
            cluster.lose_object(0)
        cluster.stores.is_down = False
        await cluster.until_problem("begin at offset 0 of t-0 may be torn")
        await cluster.until_problem("the transaction at offset 0 of t-0 must end first")
        assert await uncommitted_end(cluster) == 11
        await retried(
            lambda: cluster.leader(TOPIC, 0).transactions.open_transactions.abort_if_hanging(ANYBODY, TOPIC, 0, 0)
        )
        await cluster.accept_losses()
        await cluster.until_healthy()
        expected = numbered(range(1, 11)) | ({12: "second"} if keeps_next_transaction else {}) | {14: "new"}
        assert await cluster.read() == expected
        async with restored(cluster) as successor:
            assert (await successor.read()).items() >= numbered(range(1, 11)).items()
            assert 0 not in await successor.read()


async def test_a_recovery_of_the_quorum_brings_no_erased_value_back() -> None:
    async with backed_up_cluster(3) as cluster:
        await create_on(cluster, (1, 2), COMPACTED)
        for value in ("secret", None):
            await cluster.write(value, key="ann")
        await cluster.fill(range(2, 20))
        await cluster.back_up()
        await until(lambda: cluster.replica().log.compacted_offset > 2, LIMIT_S, "compaction")
        await cluster.configure(TIERED | {"cleanup.policy": "delete", "local.retention.bytes": "1000000"})
        await asyncio.sleep(1)
        await cluster.kill(3)
        await cluster.configure(TIERED)
        await until_freed(cluster, 20)
        records = await cluster.read()
        await cluster.kill(1, 2)
        operator = LostMetadata(cluster)
        await operator.recover(3)
        await operator.join(1, 2)
        assert await cluster.read() == records
