"""A leader rejects or corrects the same batches as Apache Kafka 4.3."""

import asyncio
import random
from collections.abc import Callable

import pytest

from ottla.errors import ErrorCode, OttlaError
from ottla.records.batch import parse_header
from ottla.records.compression import Compression
from ottla.records.errors import InvalidRecordError
from ottla.records.record import BatchBuilder, decode_batch
from ottla.simulator.disk import SimDisk
from ottla.storage.batch_rules import BATCHES_MAX, DECODED_RECORDS_MAX
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import InvalidTimestampError, TransactionalBatchError
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from ottla.storage.validated_batches import takes_long, validate_batches
from ottla.storage.work_steps import RECORDS_PER_STEP
from tests.storage.batches import NOW_MS, batch, batches_of, flush, run
from tests.storage.poison import (
    GOOD,
    INVALID_HEADERS,
    SAME_OFFSET,
    UNDECODABLE,
    edited,
    with_attributes,
    with_offset_deltas,
)

DAY_MS = 86_400_000
MAX_AT = 35


def log_with(**config: object) -> PartitionLog:
    return PartitionLog.create(SimDisk(random.Random(1)), "t-0", LogConfig(**config))


@pytest.mark.parametrize("shape", INVALID_HEADERS)
def test_batches_with_an_inconsistent_header_are_rejected(shape: str) -> None:
    with pytest.raises(InvalidRecordError):
        log_with().append_as_leader(INVALID_HEADERS[shape], 0, NOW_MS)


@pytest.mark.parametrize(
    "config",
    [
        {"records_check_enable": True},
        {"cleanup_policy": "compact"},
        {"compression_type": "lz4", "records_check_enable": True},
        {"message_timestamp_before_max_ms": DAY_MS},
    ],
    ids=["asked for", "compacted", "recompressed", "old records are refused"],
)
@pytest.mark.parametrize("shape", UNDECODABLE)
def test_a_topic_that_decodes_batches_rejects_undecodable_ones(shape: str, config: dict[str, object]) -> None:
    """The error is permanent: clients would retry a corrupt message forever."""
    log = log_with(**config)
    with pytest.raises(InvalidRecordError) as refused:
        log.append_as_leader(UNDECODABLE[shape], 0, NOW_MS)
    assert not refused.value.retriable
    log.append_as_leader(GOOD, 0, NOW_MS)


@pytest.mark.parametrize("shape", UNDECODABLE)
def test_a_topic_without_checks_does_not_decode_batches(shape: str) -> None:
    log_with().append_as_leader(UNDECODABLE[shape], 0, NOW_MS)


def test_a_compacted_topic_rejects_records_with_the_same_offset_delta() -> None:
    """If compaction removed one of them, the others would be unreadable."""
    log = log_with()
    log.append_as_leader(SAME_OFFSET, 0, NOW_MS)
    assert log.log_end_offset == 2
    with pytest.raises(InvalidRecordError, match="offset delta 0 after 0"):
        log_with(cleanup_policy="compact").append_as_leader(SAME_OFFSET, 0, NOW_MS)


@pytest.mark.parametrize("codec", Compression)
@pytest.mark.parametrize("deltas", [(0, 0), (0, 5), (1, 0), (1, 2), (-1, 0)])
def test_a_topic_that_checks_records_rejects_wrong_offset_deltas(deltas: tuple[int, int], codec: Compression) -> None:
    """Apache Kafka 4.1 rejects all of these in compressed batches, and stores uncompressed ones unchanged."""
    log = log_with(records_check_enable=True)
    with pytest.raises(InvalidRecordError, match="offset delta"):
        log.append_as_leader(with_offset_deltas(*deltas, codec=codec), 0, NOW_MS)
    log.append_as_leader(with_offset_deltas(0, 1, codec=codec), 0, NOW_MS)
    assert log.log_end_offset == 2


def test_a_transactional_batch_without_a_transaction_gets_kafkas_authorization_error() -> None:
    with pytest.raises(TransactionalBatchError) as refused:
        log_with().append_as_leader(with_attributes(0x10), 0, NOW_MS)
    assert refused.value.code == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED


@pytest.mark.parametrize(
    "wrong",
    [
        edited(GOOD, MAX_AT, ">q", -1),
        edited(GOOD, MAX_AT, ">q", NOW_MS - 5),
        edited(GOOD, MAX_AT, ">q", NOW_MS + 10 * DAY_MS),
        edited(edited(GOOD, MAX_AT, ">q", NOW_MS + 99), 21, ">h", 0x08),
    ],
    ids=["none", "before the first", "far ahead", "said to be the leader's"],
)
def test_the_leader_corrects_the_maximum_timestamp(wrong: bytes) -> None:
    """redpanda #25200: lookups by time missed the records of clients that leave it at -1."""
    log = log_with()
    log.append_as_leader(wrong, 0, NOW_MS)
    stored = log.read(0, 1, end_offset=2, reads=BLOCKING)
    assert parse_header(stored).max_timestamp == NOW_MS + 1
    assert [record.timestamp_ms for record in decode_batch(stored)] == [NOW_MS, NOW_MS + 1]
    found = run(log.offset_for_timestamp(NOW_MS + 1, end_offset=2))
    assert found.offset == 1


def test_a_wrong_maximum_timestamp_does_not_hide_a_record_from_the_future() -> None:
    ahead = edited(batch(b"v", timestamp_ms=NOW_MS + DAY_MS), MAX_AT, ">q", NOW_MS)
    with pytest.raises(InvalidTimestampError):
        log_with().append_as_leader(ahead, 0, NOW_MS)


@pytest.mark.parametrize("timestamp_ms", [-(2**63), NOW_MS - 2**63, NOW_MS + DAY_MS])
def test_only_producers_are_refused_the_timestamps_that_kafka_refuses(timestamp_ms: int) -> None:
    """A restore appends like a follower."""
    data, disk = batch(b"v", timestamp_ms=timestamp_ms, leader_epoch=0), SimDisk(random.Random(1))
    log = PartitionLog.create(disk, "t-0", LogConfig())
    with pytest.raises(InvalidTimestampError):
        log.append_as_leader(data, 0, NOW_MS)
    log.append_as_follower(data)
    run(flush(log))
    assert batches_of(PartitionLog.open(disk, "t-0", LogConfig(), clean=False, now_ms=NOW_MS)) == [(0, 0, data)]
    log_with(message_timestamp_type="LogAppendTime").append_as_leader(data, 0, NOW_MS)


def test_the_timestamps_that_kafka_accepts_are_accepted() -> None:
    log_with().append_as_leader(batch(b"v", timestamp_ms=NOW_MS - 2**63 + 1), 0, NOW_MS)
    log_with(message_timestamp_before_max_ms=DAY_MS).append_as_leader(batch(b"v", timestamp_ms=-1), 0, NOW_MS)


def test_clients_cannot_set_the_log_append_time() -> None:
    log = log_with(message_timestamp_type="LogAppendTime")
    with pytest.raises(InvalidTimestampError):
        log.append_as_leader(with_attributes(0x08), 0, NOW_MS)
    log.append_as_leader(edited(GOOD, MAX_AT, ">q", -1), 0, NOW_MS + 7)
    assert parse_header(log.read(0, 1, end_offset=2, reads=BLOCKING)).max_timestamp == NOW_MS + 7


def test_clients_cannot_set_the_delete_horizon() -> None:
    log = log_with(cleanup_policy="compact")
    log.append_as_leader(with_attributes(0x40), 0, NOW_MS)
    assert not parse_header(log.read(0, 1, end_offset=1, reads=BLOCKING)).has_delete_horizon


def test_rejected_batches_do_not_change_the_log() -> None:
    log = log_with()
    for wrong in INVALID_HEADERS.values():
        with pytest.raises(OttlaError):
            log.append_as_leader(GOOD + wrong, 0, NOW_MS)
    assert (log.log_end_offset, log.size_bytes) == (0, 0)


def test_a_batch_of_a_million_records_does_not_block_the_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lookup by time runs in small steps. An append that would have to decode the records is rejected."""

    async def at_once(work: Callable[[], object]) -> object:
        """Run the work without a thread, so that only the lookup's own pauses are counted."""
        return work()

    monkeypatch.setattr(asyncio, "to_thread", at_once)
    many = 10 * RECORDS_PER_STEP
    log = log_with()
    log.append_as_leader(batch(*[b""] * many, compression=Compression.ZSTD), 0, NOW_MS)

    async def looked_for() -> tuple[int, int]:
        looking = asyncio.create_task(log.offset_for_timestamp(NOW_MS + many - 1, end_offset=many))
        turns = 0
        while not looking.done():
            await asyncio.sleep(0)
            turns += 1
        found = looking.result()
        return found.offset, turns

    offset, turns = run(looked_for())
    assert offset == many - 1
    assert turns > 8

    keyed = batch(*[b""] * (DECODED_RECORDS_MAX + 1), key=b"k", compression=Compression.ZSTD)
    with pytest.raises(InvalidRecordError, match="send at most 50000 at a time"):
        log_with(cleanup_policy="compact").append_as_leader(keyed, 0, NOW_MS)
    # The limit applies to all batches of a request together.
    half = batch(*[b""] * (DECODED_RECORDS_MAX // 2 + 1), key=b"k", compression=Compression.ZSTD)
    log_with(cleanup_policy="compact").append_as_leader(half, 0, NOW_MS)
    with pytest.raises(InvalidRecordError, match="50002 records in batches"):
        log_with(cleanup_policy="compact").append_as_leader(half + half, 0, NOW_MS)


def test_a_batch_that_was_validated_with_old_settings_is_validated_again() -> None:
    """The settings may change while a thread validates the batch."""
    log = log_with()
    found = validate_batches(batch(b"no key"), log.config, NOW_MS)
    log.reconfigure(LogConfig(cleanup_policy="compact"))
    with pytest.raises(InvalidRecordError, match="with a key"):
        log.append_as_leader(found, 0, NOW_MS)


def test_a_request_with_too_many_batches_is_rejected() -> None:
    """The offsets of all batches are assigned in one step of the event loop."""
    with pytest.raises(InvalidRecordError, match="send 1 to 2000 at a time"):
        log_with().append_as_leader(batch(b"x") * (BATCHES_MAX + 1), 0, NOW_MS)


@pytest.mark.parametrize("kind", [kind for kind in Compression if kind is not Compression.NONE])
def test_a_batch_is_accepted_only_if_readers_can_decompress_it(kind, monkeypatch):
    limit = 4 << 20
    monkeypatch.setattr("ottla.records.compression.MAX_DECOMPRESSED_BYTES", limit)
    fitting, too_large = BatchBuilder(), BatchBuilder()
    fitting.append(NOW_MS, None, bytes(limit - 100), ())
    too_large.append(NOW_MS, None, bytes(limit), ())
    accepted = validate_batches(fitting.build(compression=kind), LogConfig(), NOW_MS)
    assert [len(record.value) for record in decode_batch(accepted.data)] == [limit - 100]
    assert takes_long(too_large.build(compression=kind), LogConfig(), NOW_MS)
    with pytest.raises(InvalidRecordError, match="decompress to more than"):
        validate_batches(too_large.build(compression=kind), LogConfig(), NOW_MS)
