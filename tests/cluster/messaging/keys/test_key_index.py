"""The index agrees with a reader of the whole log, and stays within its memory."""

import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.messaging.keys.key_index import KeyIndex
from ottla.cluster.messaging.keys.key_table import KEY_BYTES, KeyTable
from ottla.records.batch import parse_header
from ottla.records.compression import Compression
from ottla.records.key_partition import keys_elsewhere, partition_for_key
from ottla.records.record import BatchBuilder, cut_record, decode_batch, decode_records, unpacked
from ottla.storage.compaction.latest_offsets import digest_of
from ottla.storage.work_steps import run_steps

KEYS = [b"", b"a", b"b", b"c", b"longer"]
PLAIN = -1
records = st.lists(st.tuples(st.sampled_from([*KEYS, None]), st.sampled_from([b"value", None])), min_size=1, max_size=4)
steps = st.tuples(st.sampled_from([PLAIN, 1, 2]), records) | st.tuples(st.sampled_from([1, 2]), st.booleans())


def batch_of(pairs, offset=0, producer=PLAIN, **options):
    builder = BatchBuilder()
    for number, (key, value) in enumerate(pairs):
        builder.append(1000 * number, key, value)
    return builder.build(base_offset=offset, producer_id=producer, transactional=producer != PLAIN, **options)


def add(index, pairs, producer=PLAIN):
    batch = batch_of(pairs, index.next_offset, producer)
    header = parse_header(batch)
    for entries in index.decode_entries(header, unpacked(header, batch)):
        run_steps(index.add_entries(header, entries))
    index.next_offset = header.next_offset


def end(index, producer, commit):
    run_steps(index.end_transaction(producer, commit=commit))
    index.next_offset += 1


@given(st.lists(steps, max_size=15), st.integers(0, 10))
def test_it_agrees_with_a_reader_of_the_whole_log(log, start):
    index, written = KeyIndex(0, 0, 2), []
    for producer, step in log:
        if isinstance(step, bool):
            end(index, producer, step)
            written = [(*record, (PLAIN if step else "aborted") if by == producer else by) for *record, by in written]
        else:
            written += [(offset, *pair, producer) for offset, pair in enumerate(step, index.next_offset)]
            add(index, step, producer)
    latest = {key: (offset, value is not None) for offset, key, value, by in written if by == PLAIN and key is not None}
    for key in KEYS:
        found, of_key = index.find_latest(digest_of(key), index.next_offset), [r for r in written if r[1] == key]
        if any(by in (1, 2) for *_, by in of_key):
            assert found is None
        else:
            assert found[:2] == latest.get(key, (-1, False))
            assert all(offset < found.cursors[0] for offset, *_ in of_key)
    live = {offset for key, (offset, has_value) in latest.items() if has_value and partition_for_key(key, 2)}
    assert run_steps(index.find_misplaced(start)) in ({offset for offset in live if offset >= start} or {None})
    run_steps(index.forget_removed(start, 0))
    end(index, 1, commit=False)
    end(index, 2, commit=False)
    assert index.size_bytes == KEY_BYTES * sum(offset >= start for offset, _ in latest.values())


def test_a_later_transaction_is_not_waited_for_but_no_cursor_passes_it():
    index = KeyIndex(0, 0, 1)
    add(index, [(b"a", b"value"), (b"b", b"value")])
    add(index, [(b"b", b"later"), (b"a", b"later")], producer=1)
    assert index.find_latest(digest_of(b"a"), 2) == (0, True, range(1, 4))


@pytest.mark.level("ci")
def test_a_key_takes_no_more_memory_than_is_counted_while_the_table_grows():
    entries = [(digest_of(b"%d" % number), number) for number in range(30_000)]
    tracemalloc.start()
    table = KeyTable()
    for first in range(0, len(entries), 200):
        table.raise_to(entries[first : first + 200])
        assert tracemalloc.get_traced_memory()[1] <= KEY_BYTES * table.keys + 60_000
    tracemalloc.stop()
    assert [table.get(digest) for digest, _ in entries] == list(range(30_000))
    assert KEY_BYTES <= 50


@given(st.lists(st.binary(max_size=13), max_size=30), st.integers(1, 7))
def test_keys_are_placed_together_as_they_are_alone(keys, partitions):
    assert keys_elsewhere(keys, 0, partitions) == {key for key in keys if partition_for_key(key, partitions)}


@given(records, st.sampled_from([Compression.NONE, Compression.GZIP]))
def test_one_record_of_a_batch_is_decoded_as_with_the_others(pairs, compression):
    batch = batch_of(pairs, 10, compression=compression)
    cut = [cut_record(offset, batch) for offset in range(9, 11 + len(pairs))]
    assert [alone and next(decode_records(*alone)) for alone in cut] == [None, *decode_batch(batch), None]
