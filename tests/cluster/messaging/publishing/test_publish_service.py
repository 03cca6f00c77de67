"""A leader handles publish requests that any node has received."""

import asyncio
from functools import partial
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.event_loop.pace import Pace
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.messaging.publishing.publish_leader import PublishBatches, PublishLeader
from ottla.cluster.messaging.publishing.publish_service import PublishService
from ottla.cluster.messaging.publishing.rounds import CommittedBatches
from ottla.cluster.peers.rpc import PeerRpc
from ottla.cluster.replication.partition import Partition
from ottla.cluster.services.produce import PartitionBatches, Produced, ProduceService
from ottla.cluster.settings.log_settings import TopicSettings
from ottla.errors import ErrorCode
from ottla.kraft.metadata.effective_config import topic_resource
from ottla.kraft.metadata.image import MetadataImage
from ottla.storage.errors import BatchTooLargeError
from ottla.storage.producers.request_ids import id_of
from tests.cluster.replication.replicas import flush, lead, replica
from tests.cluster.served import Served
from tests.storage.batches import batch, values_of
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock

pytestmark = pytest.mark.virtual_time

COMMIT_S = 0.01


def leading() -> Partition:
    partition = replica(1)
    lead(partition, 1, isr=(1,), min_isr=1)
    return partition


def flush_later(partition: Partition) -> None:
    asyncio.get_running_loop().call_later(COMMIT_S, flush, partition)


def sent(*names: str) -> PublishBatches:
    """Return one request for each name, with that name as its only record."""
    batches = [batch(each.encode(), producer_id=id_of(each), base_sequence=0) for each in names]
    return PublishBatches(ANYBODY, "t", 0, 100, batches, orders=[0] * len(batches))


async def test_nothing_is_appended_after_a_request_that_must_be_retried() -> None:
    """Leadership returns between two requests. Appending the second would put it before the first forever."""
    partition, refusals = leading(), [NotLeaderOrFollowerError(f"not yet: {step}") for step in ("append", "join")]

    def find(_topic: str, _index: int) -> Partition:
        if refusals:
            raise refusals.pop()
        return partition

    leader = PublishLeader(ProduceService(Served(find), SetClock(), TrafficCounters()), Mock(), Pace())
    first = await leader.handle_rpc(sent("one", "two"))
    assert first.offsets == []
    assert (first.refusal.code, first.refusal.retriable) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, True)
    assert values_of(partition.log) == []


async def test_a_reused_request_id_is_rejected_and_the_original_stays() -> None:
    partition = leading()
    leader = PublishLeader(ProduceService(Served(lambda *_: partition), SetClock(), TrafficCounters()), Mock(), Pace())
    first, other = (
        PublishBatches(ANYBODY, "t", 0, 100, [batch(value, producer_id=id_of("used"), base_sequence=0)], orders=[0])
        for value in (b"one", b"two")
    )
    partition.on_append.add(lambda: flush(partition))
    assert await leader.handle_rpc(first) == await leader.handle_rpc(first) == CommittedBatches([0])
    refused = (await leader.handle_rpc(other)).refusal
    assert (refused.code, refused.retriable) == (ErrorCode.INVALID_RECORD, False)
    assert "its own id" in refused.message
    assert values_of(partition.log) == [b"one"]


async def test_a_refusal_stops_only_the_batches_of_its_order() -> None:
    partition = leading()
    leader = PublishLeader(ProduceService(Served(lambda *_: partition), SetClock(), TrafficCounters()), Mock(), Pace())
    partition.on_append.add(lambda: flush(partition))
    first, *later = sent("a", "b", "c", "d").batches
    reused = batch(b"other", producer_id=id_of("a"), base_sequence=0)
    committed = await leader.handle_rpc(replace(sent(), batches=[first, reused, *later], orders=(0, 1, 2, 1, 0)))
    refusal = committed.refusal
    assert committed.results == [0, refusal, 1, refusal, 2]
    assert values_of(partition.log) == [b"a", b"b", b"d"]


async def test_a_producer_cannot_take_the_request_id_of_somebody_else() -> None:
    partition = leading()
    service = ProduceService(Served(lambda *_: partition), SetClock(), TrafficCounters())
    forged = bytes(sent("order-1").batches[0])
    for batches in (forged, batch(b"first") + forged):
        (result,) = service.append_records(ANYBODY, [PartitionBatches("t", 0, batches)], 1)
        assert "reserved" in str(result.error)
    assert values_of(partition.log) == []


async def test_a_repeat_waits_for_the_commit_of_the_first() -> None:
    """An appended record is not committed yet: it can be lost with the leader after its offset was returned."""

    partition = leading()
    leader = PublishLeader(ProduceService(Served(lambda *_: partition), SetClock(), TrafficCounters()), Mock(), Pace())
    async with asyncio.TaskGroup() as tasks:
        both = [tasks.create_task(leader.handle_rpc(sent("one"))) for _ in range(2)]
        await asyncio.sleep(0.01)
        assert not any(each.done() for each in both)
        flush(partition)
    assert [each.result() for each in both] == [CommittedBatches([0])] * 2
    assert values_of(partition.log) == [b"one"]


async def test_a_commit_timeout_returns_no_offset_and_is_retriable() -> None:
    partition = leading()
    leader = PublishLeader(ProduceService(Served(lambda *_: partition), SetClock(), TrafficCounters()), Mock(), Pace())
    found = await leader.handle_rpc(sent("one", "two"))
    assert found.offsets == []
    assert found.refusal.retriable


async def test_a_slow_leader_stops_at_the_timeout_and_reports_its_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    """The sender repeats its request after the timeout. A leader that went on would hold all repeats in memory."""
    partition = leading()
    leader = PublishLeader(ProduceService(Served(lambda *_: partition), SetClock(), TrafficCounters()), Mock(), Pace())
    partition.on_append.add(lambda: flush(partition))
    monkeypatch.setattr(YieldBudget, "pause", lambda _self: asyncio.sleep(0.06))
    await leader.handle_rpc(sent("a"))
    committed = await leader.handle_rpc(sent("a", "b", "c", "d"))
    assert committed.offsets == [0]
    assert committed.refusal.retriable
    assert (await leader.handle_rpc(sent("b", "c", "d"))).offsets == [1, 2]
    assert await leader.handle_rpc(sent("d")) == CommittedBatches([3])
    assert values_of(partition.log) == [b"a", b"b", b"c", b"d"]


async def test_records_that_the_topic_does_not_take_are_refused_before_they_are_sent() -> None:
    """The receiving node refuses them, but first checks whether the limit was just raised."""

    class Admin:
        """Learns of the raised limit when it catches up with the controller."""

        image = MetadataImage()
        asked = 0

        async def catch_up(self) -> bool:
            self.asked += 1
            configs = {topic_resource("t"): {"max.message.bytes": "3000000"}}
            self.image = MetadataImage(configs=configs)
            return True

    admin: Any = Admin()
    nobody: Any = None
    peers = PeerRpc(1, nobody, nobody, lambda *_: ())
    handler = PublishService(Mock(), admin, peers, nobody, TopicSettings(1, {}), nobody)
    await handler.check_size("t", bytes(1000))
    assert admin.asked == 0
    await handler.check_size("t", bytes(2_000_000))
    assert admin.asked == 1
    with pytest.raises(BatchTooLargeError, match=r"4000000 bytes.* is 3000000"):
        await handler.check_size("t", bytes(4_000_000))


async def test_the_batches_of_a_round_share_one_write_unless_one_is_repeated() -> None:
    partition, writes = leading(), Mock()
    leader = PublishLeader(ProduceService(Served(lambda *_: partition), SetClock(), TrafficCounters()), Mock(), Pace())
    partition.on_append.add(writes)
    partition.on_append.add(lambda: flush(partition))
    batches = [batch(*[b"v"] * count, producer_id=id_of(str(count)), base_sequence=0) for count in range(1, 9)]
    committed = await leader.handle_rpc(PublishBatches(ANYBODY, "t", 0, 100, batches[:7], orders=[0] * 7))
    assert (committed, writes.call_count) == (CommittedBatches([0, 1, 3, 6, 10, 15, 21]), 1)
    again = PublishBatches(ANYBODY, "t", 0, 100, [batches[7], batches[2], batches[7]], orders=[0] * 3)
    assert await leader.handle_rpc(again) == CommittedBatches([28, 3, 28])
    assert partition.log.log_end_offset == 36


async def test_the_requests_of_all_callers_that_arrive_during_a_commit_share_the_next_write() -> None:
    loop, partition, writes = asyncio.get_running_loop(), leading(), Mock()
    leader = PublishLeader(ProduceService(Served(lambda *_: partition), SetClock(), TrafficCounters()), Mock(), Pace())
    partition.on_append.add(writes)
    partition.on_append.add(partial(flush_later, partition))

    async def publish(number: int) -> CommittedBatches:
        await asyncio.sleep(number * COMMIT_S / 10)
        request = replace(sent(f"{number}a", f"{number}b"), caller=ANYBODY._replace(host=str(number)))
        return await leader.handle_rpc(request)

    began_s = loop.time()
    await leader.handle_rpc(sent("alone"))
    assert loop.time() - began_s == pytest.approx(COMMIT_S)
    replies = await asyncio.gather(*map(publish, range(10)))
    assert [offset for reply in replies for offset in reply.offsets] == list(range(1, 21))
    assert writes.call_count == 3


async def test_a_partition_that_cannot_commit_holds_up_others_for_two_commits_at_most() -> None:
    loop, healthy, stuck = asyncio.get_running_loop(), leading(), replica(1, 1)
    lead(stuck, 1)
    leader = PublishLeader(
        ProduceService(Served(lambda _, index: (healthy, stuck)[index]), SetClock(), TrafficCounters()), Mock(), Pace()
    )
    healthy.on_append.add(partial(flush_later, healthy))
    await leader.handle_rpc(sent("first"))
    never = asyncio.create_task(leader.handle_rpc(replace(sent("never"), partition=1)))
    await asyncio.sleep(COMMIT_S / 10)
    began_s = loop.time()
    assert await leader.handle_rpc(sent("second")) == CommittedBatches([1])
    assert loop.time() - began_s < 3 * COMMIT_S
    refusal = (await never).refusal
    assert (refusal.code, refusal.retriable) == (ErrorCode.REQUEST_TIMED_OUT, True)


@pytest.mark.parametrize("scans_first", [False, True])
async def test_a_conditional_publish_that_times_out_or_scans_does_not_lengthen_later_rounds(scans_first: bool) -> None:
    loop, healthy, stuck = asyncio.get_running_loop(), leading(), replica(1, 1)
    lead(stuck, 1)
    produce = ProduceService(Served(lambda _, index: (healthy, stuck)[index]), SetClock(), TrafficCounters())
    leader = PublishLeader(produce, Mock(), Pace())
    healthy.on_append.add(partial(flush_later, healthy))
    await leader.handle_rpc(sent("first"))

    async def publish_to_stuck_partition() -> None:
        async with leader.next_round() as note_appends:
            note_appends(appends := produce.append_records(ANYBODY, [PartitionBatches("t", 1, batch(b"never"))], -1))
            await produce.wait_for_replicas(appends, 10 * COMMIT_S)

    await publish_to_stuck_partition()
    if scans_first:
        async with leader.next_round() as note_appends:
            await asyncio.sleep(10 * COMMIT_S)
            note_appends([Produced("t", 0)])
    never = asyncio.create_task(publish_to_stuck_partition())
    await asyncio.sleep(COMMIT_S / 10)
    began_s = loop.time()
    assert await leader.handle_rpc(sent("second")) == CommittedBatches([1])
    assert loop.time() - began_s < 3 * COMMIT_S
    await never


async def test_a_bug_in_a_round_fails_its_requests_but_not_later_ones() -> None:
    partition = leading()
    find = Mock(side_effect=[KeyError("bug"), *[partition] * 10])
    leader = PublishLeader(ProduceService(Served(find), SetClock(), TrafficCounters()), Mock(), Pace())
    partition.on_append.add(lambda: flush(partition))
    with pytest.raises(KeyError):
        await leader.handle_rpc(sent("one"))
    assert await leader.handle_rpc(sent("one")) == CommittedBatches([0])
