"""Produce: order of pipelined requests, what each acks value waits for, one error a partition."""

import asyncio
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.errors import (
    EarlierBatchFailedError,
    InternalTopicError,
    NotEnoughReplicasError,
    NotLeaderOrFollowerError,
    ReplicasTimedOutError,
    UnknownTopicOrPartitionError,
)
from ottla.cluster.replication.partition import Partition
from ottla.cluster.services import failed_batches
from ottla.cluster.services.produce import (
    ACKS_ALL,
    ACKS_LEADER,
    ACKS_NONE,
    PartitionBatches,
    Produced,
    ProduceService,
    call_when_replicated,
)
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.topic_roles import INTERNAL_TOPICS
from ottla.records.compression import Compression
from ottla.records.errors import CorruptBatchError
from ottla.records.record import BatchBuilder
from ottla.simulator.loop import simulate
from ottla.storage.batch_rules import BATCHES_MAX, DECODED_RECORDS_MAX
from ottla.storage.log_config import LogConfig
from ottla.storage.producers.errors import OutOfOrderSequenceError
from tests.cluster.replication.replicas import flush, lead, replica
from tests.cluster.served import Served
from tests.storage.batches import NOW_MS, batch, values_of
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock
from tests.support.loop_iterations import count_iterations


def handler(*partitions: Partition) -> ProduceService:
    def lookup(topic: str, index: int) -> Partition:
        for each in partitions:
            if (each.topic, each.identity.partition) == (topic, index):
                return each
        raise UnknownTopicOrPartitionError(f"there is no {topic}-{index}")

    return ProduceService(Served(lookup), SetClock(), TrafficCounters())


def leading(*, alone: bool = False) -> Partition:
    partition = replica(1)
    lead(partition, 1, isr=(1,) if alone else (1, 2), min_isr=1 if alone else 2)
    return partition


def send(to: ProduceService, data: bytes, acks: int = ACKS_ALL, *, topic: str = "t", connection: int = 1) -> Produced:
    return to.append_records(ANYBODY, [PartitionBatches(topic, 0, data)], acks, connection)[0]


def sequenced(number: int) -> bytes:
    return batch(b"%d" % number, producer_id=1, base_sequence=number)


@pytest.mark.virtual_time
async def test_pipelined_requests_are_appended_in_the_order_in_which_they_began() -> None:
    partition = leading(alone=True)
    produce = handler(partition)
    begun = [send(produce, sequenced(number)) for number in range(5)]
    flush(partition)
    for each in reversed(begun):
        await ProduceService.wait_for_replicas([each], 1.0)
    assert [each.base_offset for each in begun] == [0, 1, 2, 3, 4]
    assert all(each.error is None for each in begun)


@pytest.mark.parametrize("topic", INTERNAL_TOPICS)
@pytest.mark.virtual_time
async def test_only_coordinators_write_to_the_offsets_topic(topic: str) -> None:
    """A client could change the offsets of other groups, or write a record that no coordinator can read."""

    partition = leading(alone=True)
    partition.topic = topic
    sent = send(handler(partition), batch(b"a position"), topic=topic)
    assert isinstance(sent.error, InternalTopicError)
    assert sent.error.code == ErrorCode.INVALID_TOPIC_EXCEPTION
    assert partition.log.log_end_offset == 0


@pytest.mark.virtual_time
async def test_a_gap_in_the_sequence_is_refused_and_does_not_shift_the_next() -> None:
    produce = LapsingLeader().produce
    send(produce, sequenced(0))
    assert isinstance(send(produce, sequenced(2)).error, OutOfOrderSequenceError)
    assert send(produce, sequenced(1)).base_offset == 1


class LapsingLeader:
    """The only replica of a partition, on a broker whose lease lapses."""

    def __init__(self, leader_epoch: int = 0) -> None:
        self.partition = replica(1)
        lead(self.partition, leader_epoch, isr=(1,), min_isr=1)
        self._has_lease = True
        self.produce = ProduceService(Served(self._serve), SetClock(), TrafficCounters())

    def _serve(self, _topic: str, _index: int) -> Partition:
        if not self._has_lease:
            raise NotLeaderOrFollowerError("the lease has expired")
        return self.partition

    def error_of(self, sequence: int, *, has_lease: bool = True, connection: int = 1) -> type[object] | None:
        self._has_lease = has_lease
        error = send(self.produce, sequenced(sequence), ACKS_LEADER, connection=connection).error
        return None if error is None else type(error)


@pytest.mark.parametrize("first", [0, 1], ids=["a new producer", "a known producer"])
def test_batches_after_a_refused_one_wait_for_it_however_often_the_lease_lapses(first: int) -> None:
    leader = LapsingLeader()
    assert not any(leader.error_of(sequence) for sequence in range(first))
    for _ in range(3):
        assert leader.error_of(first, has_lease=False) is NotLeaderOrFollowerError
        assert leader.error_of(first + 1) is leader.error_of(first + 2) is EarlierBatchFailedError
    assert not any(leader.error_of(sequence) for sequence in range(first, 5))
    assert values_of(leader.partition.log) == [b"0", b"1", b"2", b"3", b"4"]


def test_the_requests_of_an_abandoned_connection_do_not_expose_a_gap_on_the_new_one() -> None:
    leader = LapsingLeader()
    leader.error_of(0)
    for connection in (1, 2):
        leader.error_of(1, has_lease=False, connection=connection)
    assert leader.error_of(2, connection=1) is leader.error_of(2, connection=2) is EarlierBatchFailedError


def test_a_producer_that_gives_up_a_refused_batch_learns_of_the_gap() -> None:
    leader = LapsingLeader()
    leader.error_of(0)
    leader.error_of(1, has_lease=False)
    assert [leader.error_of(2), leader.error_of(2)] == [EarlierBatchFailedError, OutOfOrderSequenceError]


def test_a_later_leader_reports_a_gap_only_when_the_batch_after_it_is_sent_again() -> None:
    """librdkafka may send a batch to the new leader before it has queued the retry of the previous one."""
    leader = LapsingLeader(leader_epoch=1)
    leader.error_of(0)
    assert leader.error_of(2) is leader.error_of(3) is EarlierBatchFailedError
    assert leader.error_of(2) is OutOfOrderSequenceError


@pytest.mark.parametrize("is_known", [False, True])
@pytest.mark.parametrize("compression", [Compression.NONE, Compression.GZIP])
def test_the_batches_after_a_rejected_one_of_a_transaction_learn_of_the_gap_at_once(
    is_known: bool, compression: Compression
) -> None:
    """After a retriable error librdkafka would abort without a new epoch, and its next transaction would fail."""
    partition = leading(alone=True)
    partition.log.reconfigure(LogConfig(max_message_bytes=100_000, cleanup_policy="compact"))
    service, transaction = handler(partition), Mock(adds_partitions=False, verify=AsyncMock())

    def error_of(sequence: int, value: bytes = b"") -> type[OttlaError] | None:
        builder = BatchBuilder()
        builder.append(NOW_MS, None if value and compression else b"key", value)
        data = builder.build(
            producer_id=1, producer_epoch=0, base_sequence=sequence, transactional=True, compression=compression
        )
        (result,) = simulate(
            service.append_records_in_steps(ANYBODY, [PartitionBatches("t", 0, data)], ACKS_ALL, 1, transaction)
        )
        return None if result.error is None else type(result.error)

    first = int(is_known)
    assert not is_known or error_of(0) is None
    assert error_of(first, bytes(20_000_000 if compression else 200_000)) is not None
    assert error_of(first + 1) is error_of(first + 2) is OutOfOrderSequenceError


def test_a_broker_remembers_a_limited_number_of_failed_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failed_batches, "FAILED_MAX", 2)
    leader = LapsingLeader()
    leader.error_of(0)
    for connection in (1, 2, 3):
        leader.error_of(1, has_lease=False, connection=connection)
    assert leader.error_of(2, connection=1) is OutOfOrderSequenceError


@pytest.mark.virtual_time
async def test_a_batch_that_was_truncated_between_two_leaderships_is_not_reported_as_a_gap() -> None:
    partition = leading()
    produce = handler(partition)
    results = [send(produce, sequenced(number)) for number in (0, 1)]
    partition.become_follower(2, 2)
    await ProduceService.wait_for_replicas(results, 1.0)
    partition.truncate(1)
    lead(partition, 3, isr=(1, 2), min_isr=2)
    assert isinstance(send(produce, sequenced(2)).error, EarlierBatchFailedError)


def test_a_batch_after_a_refused_one_gets_the_same_error_while_the_cause_lasts() -> None:
    partition = replica(1)
    lead(partition, 1, isr=(1,), min_isr=2)
    produce = handler(partition)
    assert [type(send(produce, sequenced(number)).error) for number in (0, 1)] == [NotEnoughReplicasError] * 2


@pytest.mark.parametrize("acks", [ACKS_NONE, ACKS_LEADER])
@pytest.mark.virtual_time
async def test_only_acks_all_waits_for_replicas(acks: int) -> None:
    produced = send(handler(leading()), batch(), acks)
    await ProduceService.wait_for_replicas([produced], 0.0)
    assert produced.error is None
    assert produced.base_offset == 0


@pytest.mark.parametrize(
    ("acks", "replicas", "waits"), [(ACKS_LEADER, (1,), True), (ACKS_NONE, (1,), False), (ACKS_LEADER, (1, 2), False)]
)
@pytest.mark.virtual_time
async def test_the_only_replica_acknowledges_a_record_when_it_is_visible(
    acks: int, replicas: tuple[int, ...], waits: bool
) -> None:
    partition = replica(1)
    lead(partition, 1, isr=(1,), replicas=replicas, min_isr=2)
    produced = send(handler(partition), batch(), acks)
    assert (produced.done is not None and not produced.done.done()) == waits
    flush(partition)
    await ProduceService.wait_for_replicas([produced], 1.0)
    assert produced.error is None


@pytest.mark.parametrize("acks", [ACKS_NONE, ACKS_LEADER, ACKS_ALL])
@pytest.mark.virtual_time
async def test_an_append_requests_a_flush(acks: int) -> None:
    """S5: this holds for every acks value, because followers and later leaders rely on the flush."""

    partition = leading()
    served = Served(lambda _topic, _index: partition)
    to = ProduceService(served, SetClock(), TrafficCounters())
    send(to, batch(), acks)
    assert served.flushed == [partition]


@pytest.mark.parametrize("acks", [-2, 2, 100])
def test_other_acks_are_refused_and_nothing_is_appended(acks: int) -> None:
    partition = leading()
    assert isinstance(send(handler(partition), batch(), acks).error, InvalidRequestError)
    assert partition.log.log_end_offset == 0


@pytest.mark.virtual_time
async def test_silent_replicas_mean_a_timeout_and_no_offset() -> None:
    """The records may still be committed: the client must not believe that they are not."""

    partition = leading()
    produced = send(handler(partition), batch())
    began_s = asyncio.get_running_loop().time()
    await ProduceService.wait_for_replicas([produced], 0.5)
    assert asyncio.get_running_loop().time() - began_s == pytest.approx(0.5)
    assert isinstance(produced.error, ReplicasTimedOutError)
    assert produced.base_offset == -1
    assert partition.log.log_end_offset == 1


@pytest.mark.virtual_time
async def test_a_lost_leadership_is_told_at_once() -> None:
    partition = leading()
    produced = send(handler(partition), batch())
    asyncio.get_running_loop().call_later(0.1, partition.become_follower, 2, 2)
    await ProduceService.wait_for_replicas([produced], 10.0)
    assert isinstance(produced.error, NotLeaderOrFollowerError)
    assert asyncio.get_running_loop().time() < 1001


@pytest.mark.virtual_time
async def test_each_partition_has_its_own_outcome() -> None:
    good, small = leading(alone=True), replica(1, 1)
    lead(small, 1, isr=(1,))
    results = handler(good, small).append_records(
        ANYBODY,
        [
            PartitionBatches("t", 0, batch()),
            PartitionBatches("t", 1, batch()),
            PartitionBatches("other", 0, batch()),
            PartitionBatches("t", 0, b"garbage"),
        ],
        ACKS_ALL,
    )
    flush(good)
    await ProduceService.wait_for_replicas(results, 1.0)
    assert [type(each.error) for each in results] == [
        type(None),
        NotEnoughReplicasError,
        UnknownTopicOrPartitionError,
        CorruptBatchError,
    ]


@pytest.mark.virtual_time
async def test_a_disconnect_does_not_cancel_other_waiters() -> None:
    """A3: when a request is cancelled at its only await, its records stay and other requests are answered."""

    partition = leading()
    produce = handler(partition)
    leaving, staying = send(produce, batch()), send(produce, batch())
    task = asyncio.get_running_loop().create_task(ProduceService.wait_for_replicas([leaving], 5.0))
    await asyncio.sleep(0.01)
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    flush(partition)
    partition.follower_acked(2, 2, broker_epoch=1, now_ms=0)
    await ProduceService.wait_for_replicas([staying], 1.0)
    assert staying.error is None


MANY = batch(*[b""] * DECODED_RECORDS_MAX, key=b"k", compression=Compression.ZSTD)
LARGE = batch(bytes(4_000_000), key=b"k")


@pytest.mark.parametrize(
    ("data", "config"),
    [
        (MANY, {"cleanup_policy": "compact"}),
        (MANY, {"records_check_enable": True}),
        (MANY, {"compression_type": "gzip"}),
        (LARGE, {"compression_type": "gzip"}),
        (batch(b"x") * BATCHES_MAX, {}),
    ],
    ids=["keys", "all records", "unpacked and packed", "packed", "many batches"],
)
def test_validating_a_batch_yields_to_other_tasks(data: bytes, config: dict[str, Any]) -> None:
    """One client's batch may delay other clients by at most 50 ms."""

    async def run() -> tuple[list[Produced], int]:
        partition = leading(alone=True)
        partition.log.reconfigure(LogConfig(max_message_bytes=5_000_000, **config))
        produce, request = handler(partition), PartitionBatches("t", 0, data)
        assert produce.needs_steps(ANYBODY, [request])
        return await count_iterations(produce.append_records_in_steps(ANYBODY, [request], ACKS_LEADER))

    [produced], iterations = asyncio.run(run())
    assert (produced.error, produced.base_offset) == (None, 0)
    assert iterations > 3


async def test_the_slow_and_fast_paths_return_the_same_errors() -> None:
    partition = leading(alone=True)
    partition.log.reconfigure(LogConfig(cleanup_policy="compact"))
    produce, keyless = handler(partition), batch(*[b""] * 2000)
    requests = [
        PartitionBatches("t", 0, keyless),
        PartitionBatches("nowhere", 0, keyless),
        PartitionBatches("t", 0, b"rubbish"),
        PartitionBatches("t", 0, batch(b"good", key=b"k")),
    ]
    assert produce.needs_steps(ANYBODY, requests)
    in_turn = await produce.append_records_in_steps(ANYBODY, requests, ACKS_LEADER)
    at_once = produce.append_records(ANYBODY, requests, ACKS_LEADER)
    assert [type(each.error) for each in in_turn] == [type(each.error) for each in at_once]
    assert [each.base_offset for each in in_turn] == [-1, -1, -1, 0]


def test_a_highly_compressed_batch_takes_the_slow_path() -> None:
    """This applies where the records are decoded. A normal batch that is just as small takes the fast path."""
    partition = leading(alone=True)
    partition.log.reconfigure(LogConfig(cleanup_policy="compact"))
    produce = handler(partition)
    for value, expected in ((bytes(8_000_000), True), (b"honest" * 1000, False)):
        data = batch(value, key=b"k", compression=Compression.GZIP)
        assert len(data) < 8000
        assert produce.needs_steps(ANYBODY, [PartitionBatches("t", 0, data)]) == expected


@pytest.mark.parametrize(
    "data",
    [batch(b"x" * 16_000, key=b"k"), batch(*[b"x"] * 900, key=b"k"), LARGE, MANY],
    ids=["usual", "many small", "large", "packed"],
)
def test_a_batch_that_is_not_decoded_takes_the_fast_path(data: bytes) -> None:
    partition = leading(alone=True)
    partition.log.reconfigure(LogConfig(max_message_bytes=5_000_000))
    assert not handler(partition).needs_steps(ANYBODY, [PartitionBatches("t", 0, data)])


@pytest.mark.virtual_time
async def test_records_that_are_committed_as_their_time_is_up_are_answered_once() -> None:
    """asyncio still runs a done callback that is removed just after its future has completed."""

    loop = asyncio.get_running_loop()
    done = loop.create_future()
    finished: list[float] = []
    due_s = loop.time() + 1.0
    loop.call_at(due_s, done.set_result, None)
    call_when_replicated([Produced("t", 0, done=done)], 1.0, lambda: finished.append(loop.time()))
    await asyncio.sleep(2.0)
    assert finished == [due_s]
