"""Whatever a leader accepts can be read and compacted."""

import random
from contextlib import suppress

from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec import structs

from ottla.errors import OttlaError
from ottla.records.placeholders import decode_with_placeholders, placeholder_reason
from ottla.records.record import Record, decode_batch
from ottla.simulator.disk import SimDisk
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from tests.storage.any_batches import BATCHES, KNOWN_CASES, MAX, MIN, RawBatch
from tests.storage.batches import NOW_MS, batches_of, run
from tests.support.compaction import compact
from tests.support.record_batches import encode_batch
from tests.support.seeds import scaled


def records_of(log: PartitionLog) -> list[Record]:
    return list(decode_with_placeholders(b"".join(data for _, _, data in batches_of(log)), "t-0"))


@settings(max_examples=scaled(300))
@given(st.lists(BATCHES, max_size=6))
@example(KNOWN_CASES)
def test_compaction_changes_no_record_and_keeps_the_last_of_each_key(batches: list[RawBatch]) -> None:
    log = PartitionLog.create(SimDisk(random.Random(1)), "t-0", LogConfig(), now_ms=NOW_MS)
    accepted = []
    for batch in batches:
        with suppress(OttlaError):
            if not log.append_as_leader(batch.encode(), 0, NOW_MS).duplicate:
                accepted.append(batch)
    before = records_of(log)
    unchecked = iter(before)
    for batch, (_, _, stored) in zip(accepted, batches_of(log), strict=True):
        records, is_whole = batch.expected(stored)
        assert [next(unchecked) for _ in records] == records
        if not is_whole:
            assert placeholder_reason("t-0", placeholder := next(unchecked))
            assert placeholder.value == stored
    assert not list(unchecked)

    log.reconfigure(structs.replace(log.config, cleanup_policy="compact", min_cleanable_dirty_ratio=0))
    run(compact(log))
    after = records_of(log)
    assert set(after) <= set(before)
    last_of_keys = {record.key: record for record in before if record.key is not None}
    assert set(last_of_keys.values()) <= set(after)


@given(st.lists(st.sampled_from([MIN, MAX]) | st.integers(MIN, MAX), min_size=1))
def test_any_timestamps_fit_into_one_batch(timestamps: list[int]) -> None:
    batch = encode_batch([(timestamp, None, None, ()) for timestamp in timestamps])
    assert [record.timestamp_ms for record in decode_batch(batch)] == timestamps
