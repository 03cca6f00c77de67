"""Transactions on whole brokers, where other systems had bugs (X1 to X13 in docs/contributing/bugs.md)."""

import asyncio
import copy
from collections.abc import Awaitable
from typing import Any

import pytest

from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.peers.network import PeerGoneError
from ottla.cluster.services.fetch import Isolation
from ottla.cluster.services.offsets import OffsetQuery
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.cluster.transactions.markers import MarkersWritten, MarkerWriter, WriteMarkers
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.requests import DeleteTopics
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.records.stream import decode_batches
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC, create_topic
from tests.simulation.transactions.clients import LIMIT_S, PARTITIONS, RawProducer, transaction_cluster
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

both_protocols = pytest.mark.parametrize("is_v2", [False, True], ids=["classic", "kip-890"])
write_markers = MarkerWriter.handle_rpc


class MarkerProxy:
    """Records the marker requests of all nodes, and loses the requests or their first answers."""

    def __init__(self) -> None:
        self.requests: list[WriteMarkers] = []
        self.loses_requests = self.loses_first_answers = False

    async def handle(self, writer: MarkerWriter, request: WriteMarkers) -> MarkersWritten:
        if self.loses_requests:
            raise PeerGoneError("lost")
        self.requests.append(request)
        written = await write_markers(writer, request)
        if self.loses_first_answers and self.requests.count(request) == 1:
            raise PeerGoneError("lost")
        return written


@pytest.fixture
def markers(monkeypatch: pytest.MonkeyPatch) -> MarkerProxy:
    proxy = MarkerProxy()
    monkeypatch.setattr(MarkerWriter, "handle_rpc", lambda writer, request: proxy.handle(writer, request))  # noqa: PLW0108
    return proxy


async def code_of(request: Awaitable[object]) -> ErrorCode:
    try:
        await request
    except OttlaError as error:
        return error.code
    return ErrorCode.NONE


@both_protocols
@pytest.mark.parametrize("new_leader", [False, True])
async def test_x1_a_late_marker_does_not_end_the_next_transaction(
    is_v2: bool, new_leader: bool, markers: MarkerProxy
) -> None:
    async with transaction_cluster() as cluster:
        producer = await RawProducer(cluster, is_v2).init()
        await producer.send("first")
        late = copy.copy(producer)
        await producer.end(commit=True)
        await producer.send("second")
        if new_leader:
            await cluster.restart(cluster.leader(TOPIC))
        await write_markers(cluster.leader(TOPIC).transactions.markers, markers.requests[0])
        if is_v2:
            assert await code_of(late.end(commit=True)) == ErrorCode.PRODUCER_FENCED
        await producer.end(commit=False)
        assert await cluster.final_values() == ["first"]


@both_protocols
@pytest.mark.parametrize("times_out", [False, True])
async def test_x2_a_batch_that_is_overtaken_by_the_abort_opens_nothing(
    is_v2: bool, times_out: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    verify = ProducerTransaction.verify

    async def verify_and_abort(*arguments: Any) -> None:
        await verify(*arguments)
        if not times_out:
            await copy.copy(producer).end(commit=False)
        await until(lambda: cluster.fetch(0).high_watermark == 1, LIMIT_S, "the marker")

    async with transaction_cluster() as cluster:
        producer = await RawProducer(cluster, is_v2).init(timeout_ms=1000)
        monkeypatch.setattr(ProducerTransaction, "verify", verify_and_abort)
        is_fenced = is_v2 or times_out
        assert await code_of(producer.send("late")) == (
            ErrorCode.INVALID_PRODUCER_EPOCH if is_fenced else ErrorCode.TRANSACTION_ABORTABLE
        )
        assert await cluster.final_values() == []


@both_protocols
async def test_x3_the_next_transaction_waits_for_slow_markers(is_v2: bool, markers: MarkerProxy) -> None:
    async with transaction_cluster() as cluster:
        producer = await RawProducer(cluster, is_v2).init()
        for number in range(3):
            await producer.send(str(number))
            markers.loses_requests = True
            asyncio.get_running_loop().call_later(1.2, setattr, markers, "loses_requests", False)
            await producer.end(commit=number != 1)
        assert await cluster.final_values() == ["0", "2"]


@both_protocols
@pytest.mark.parametrize("fault", ["lost answers", "kill", "lease"])
async def test_x5_x6_a_prepared_transaction_is_completed(is_v2: bool, fault: str, markers: MarkerProxy) -> None:
    async with transaction_cluster() as cluster:
        producer = await RawProducer(cluster, is_v2).init()
        for partition in range(PARTITIONS):
            await producer.send(str(partition), partition)
        markers.loses_first_answers = True
        await producer.end(commit=True)
        await until(lambda: markers.requests, LIMIT_S, "a marker")
        markers.loses_requests = True
        if fault == "kill":
            await cluster.restart(cluster.coordinator)
        elif fault == "lease":
            cluster.coordinator.transactions.coordinators.runtime.lease_ended()
            cluster.coordinator.follower.lease_began()
        markers.loses_requests = False
        await producer.send("next", 2)
        await producer.end(commit=True)
        assert await cluster.final_values() == ["0", "1", "2", "next"]


@both_protocols
async def test_x7_a_commit_that_races_the_timeout_reports_what_has_happened(is_v2: bool) -> None:
    async with transaction_cluster() as cluster:
        producer, outcomes = RawProducer(cluster, is_v2), {}
        for at_ms in (980, 999, 1001, 1003, 1020):
            await producer.init(timeout_ms=1000)
            await producer.send(str(at_ms))
            start_ms = cluster.coordinator.transactions.service.describe(ANYBODY, "p").start_ms
            await asyncio.sleep((start_ms + at_ms - cluster.wall_ms()) / 1000)
            outcomes[str(at_ms)] = await code_of(producer.end(commit=True))
        assert set(outcomes.values()) == {ErrorCode.NONE, ErrorCode.PRODUCER_FENCED}
        assert await cluster.final_values() == [value for value, code in outcomes.items() if not code]


async def test_x8_a_repeated_init_gets_the_same_epoch_from_the_next_coordinator() -> None:
    async with transaction_cluster() as cluster:
        producer = await RawProducer(cluster, False).init()
        unanswered = await copy.copy(producer).init()
        await cluster.restart(cluster.coordinator)
        assert (await producer.init()).id == unanswered.id


@both_protocols
async def test_a_new_producer_aborts_and_fences_the_old_one(is_v2: bool) -> None:
    async with transaction_cluster() as cluster:
        zombie = await RawProducer(cluster, is_v2).init()
        await zombie.send("zombie")
        await RawProducer(cluster, is_v2).init()
        for partition in (0, 1):
            assert await code_of(zombie.produce("zombie", partition)) == ErrorCode.INVALID_PRODUCER_EPOCH
        for request in (zombie.end(commit=True), zombie.end(commit=False), zombie.init()):
            assert await code_of(request) == ErrorCode.PRODUCER_FENCED
        assert await cluster.final_values() == []


@both_protocols
@pytest.mark.parametrize("fails_over", [False, True])
async def test_x9_the_last_committed_offset_in_the_log_counts(is_v2: bool, fails_over: bool) -> None:
    async def offset() -> int | None:
        if fails_over:
            await cluster.restart(cluster.leader(OFFSETS_TOPIC))
        return await cluster.offset()

    async def end(producer: RawProducer, *, commit: bool) -> None:
        await producer.end(commit=commit)
        # This returns when the transaction is complete, and its offsets must be visible by then.
        await producer.init()

    async with transaction_cluster() as cluster:
        first, second = [await RawProducer(cluster, is_v2, name).init() for name in "ab"]
        assert await cluster.commit_offset(9, first, generation=3) == ErrorCode.GROUP_ID_NOT_FOUND
        await cluster.commit_offset(1)
        await cluster.commit_offset(2, first)
        assert await offset() is None
        groups = cluster.leader(OFFSETS_TOPIC).coordinators.shard("g").machine
        assert groups.expire_offsets(Timestamps(0, 2 * cluster.wall_ms())) == []
        await end(first, commit=False)
        assert await offset() == 1
        await cluster.commit_offset(3, first)
        await cluster.commit_offset(4, second)
        await end(second, commit=True)
        await end(first, commit=True)
        assert await offset() == 4
        await cluster.commit_offset(5, first)
        await cluster.commit_offset(6)
        await end(first, commit=True)
        assert await offset() == 6


async def test_x11_x13_each_isolation_gets_its_records_and_reaches_its_end() -> None:
    async with transaction_cluster() as cluster:
        outer, inner = [await RawProducer(cluster, True, name).init() for name in "ab"]
        await outer.send("outer")
        await inner.send("inner")
        await inner.end(commit=False)
        await outer.end(commit=False)
        await cluster.until_stable()
        await outer.send("open")
        for isolation, records, aborted, end in (
            (Isolation.READ_COMMITTED, 0, [], 4),
            (Isolation.READ_STABLE, 2, [0, 1], 4),
            (Isolation.READ_UNCOMMITTED, 3, [0, 1], 5),
        ):
            fetched = cluster.fetch(0, isolation)
            latest = await cluster.leader(TOPIC).offsets.find(ANYBODY, TOPIC, 0, OffsetQuery.LATEST, -1, isolation)
            assert len(list(decode_batches(fetched.batches))) == records
            assert [transaction.first_offset for transaction in fetched.aborted] == aborted
            assert (fetched.next_offset, latest.offset, fetched.last_stable_offset) == (end, end, 4)


@pytest.mark.parametrize("deleted", ["group", "topic", "recreated topic"])
async def test_x12_a_deletion_inside_a_transaction_does_not_keep_it_open(deleted: str) -> None:
    async with transaction_cluster() as cluster:
        producer = await RawProducer(cluster, True).init()
        await producer.send("a")
        await cluster.commit_offset(1, producer)
        broker = cluster.leader(OFFSETS_TOPIC)
        if deleted == "group":
            await broker.groups.delete(ANYBODY, "g")
        else:
            await broker.admin.change(ANYBODY, DeleteTopics(names=(TOPIC,)), LIMIT_S)
        if deleted == "recreated topic":
            await create_topic(cluster, cluster.stream("again"), PARTITIONS, min_isr=2)
        await producer.end(commit=True)
        await producer.init()
        assert await cluster.offset() == -1


async def test_a_timeout_survives_the_coordinator() -> None:
    async with transaction_cluster() as cluster:
        producer = await RawProducer(cluster, True).init(timeout_ms=5000)
        await producer.send("abandoned")
        await cluster.restart(cluster.coordinator)
        assert await cluster.final_values() == []
