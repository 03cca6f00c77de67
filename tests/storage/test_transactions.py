"""A log with transactions behaves like a list of records and outcomes, through compaction, truncation and restarts."""

import random
from typing import NamedTuple

import pytest

from ottla.records.batch import iter_headers
from ottla.records.errors import InvalidRecordError
from ottla.records.stream import end_offset
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.simulator.disk import SimDisk
from ottla.simulator.loop import simulate
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.indexes import transaction_index
from ottla.storage.log_append import TransactionalAppend
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from ottla.storage.producers import producer_state
from ottla.storage.producers.errors import InvalidTransactionStateError, TransactionCoordinatorFencedError
from tests.storage.batches import NOW_MS, values_of
from tests.support.log_repair import restart
from tests.support.seeds import seeds
from tests.support.transactional_logs import CONFIG, batch_of, end, read_committed, reads, write

KEYS = (b"a", b"b", b"\0\0\0\0", b"\0\0\0\1")
"""The last two are also the keys of markers."""
DAY_MS = 86_400_000


def new_log(config: LogConfig = CONFIG) -> PartitionLog:
    return PartitionLog.create(SimDisk(random.Random(0)), "t-0", config, now_ms=NOW_MS)


class Entry(NamedTuple):
    """A record with its key, or a marker with its outcome."""

    producer_id: int
    content: bytes | bool


class Model:
    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.config = CONFIG
        self.log = new_log(self.config)
        self.entries: list[Entry] = []
        self.committed_end = 0
        """Compaction has seen this high watermark, so nothing below it is truncated."""
        self.now_ms = NOW_MS

    async def step(self) -> None:
        rng, log = self.rng, self.log
        action = rng.choices(
            ("write", "end", "compact", "truncate", "restart", "copy", "delete"), (12, 9, 2, 1, 1, 0.3, 0.2)
        )[0]
        if action == "write":
            key = rng.choice(KEYS)
            self.entries.append(Entry(rng.randrange(-1, 3), key))
            write(log, self.entries[-1].producer_id, key)
        elif action == "end":
            commit = rng.random() < 0.5
            self.entries.append(Entry(rng.randrange(3), commit))
            end(log, self.entries[-1].producer_id, commit=commit)
        elif action == "compact":
            self.committed_end = log.log_end_offset
            self.now_ms += rng.choice((10, DAY_MS))
            log.expire_producers(self.now_ms)
            await log.maintenance.checkpoint()
            await log.maintenance.checkpoint()
            await log.compact(high_watermark=self.committed_end, now_ms=self.now_ms)
        elif action == "truncate":
            log.truncate_to(rng.randint(self.committed_end, log.log_end_offset))
            del self.entries[log.log_end_offset :]
        elif action == "restart":
            await self._restart()
        elif action == "copy":
            self.log = new_log(self.config)
            self.log.state.truncate_fully_and_start_at(
                log.local_start_offset, log.state.producers.before(log.local_start_offset)
            )
            for _, batches in reads(log, log.log_end_offset):
                self.log.append_as_follower(batches)
            self.committed_end = log.log_end_offset
            await self.log.maintenance.checkpoint()
        else:
            log.state.advance_local_start(rng.randint(0, self.committed_end))
            await log.maintenance.checkpoint()
            await log.maintenance.delete_expired(0, self.committed_end)

    async def _restart(self) -> None:
        disk, clean = self.log.disk, self.rng.random() < 0.5
        await self.log.close(clean=clean)
        for name in disk.list("t-0"):
            if name.endswith(("index", "snapshot")) and self.rng.random() < 0.2:
                await disk.remove(f"t-0/{name}")
        self.log = PartitionLog.open(disk, "t-0", self.config, clean=clean, now_ms=NOW_MS, repairable=True)
        assert not self.log.is_damaged
        assert not self.log.lost_end

    def check(self) -> None:
        pending: dict[int, dict[int, bytes]] = {-1: {}}
        committed, start = pending[-1], self.log.local_start_offset
        for offset, (producer_id, content) in enumerate(self.entries):
            if isinstance(content, bytes):
                pending.setdefault(producer_id, {})[offset] = content
            elif (records := pending.pop(producer_id, {})) and content:
                committed |= records
        del pending[-1]
        undecided = [*(offset for records in pending.values() for offset in records), len(self.entries)]
        stable = self.log.last_stable_offset(len(self.entries))
        # A replica need not know of an open transaction's deleted records.
        assert max(start, min(undecided)) <= stable <= min(offset for offset in undecided if offset >= start)
        expected = {offset: committed[offset] for offset in sorted(committed) if start <= offset < stable}
        latest = {key: offset for offset, key in expected.items()}
        needed = {offset for offset, key in expected.items() if offset >= self.committed_end or latest[key] == offset}
        assert needed <= read_committed(self.log, self.rng.choice((1, 200, 1000))).keys() <= expected.keys()


@pytest.mark.parametrize("seed", seeds(100))
@pytest.mark.virtual_time
async def test_readers_get_the_committed_records_whatever_happens_to_the_log(seed: int) -> None:
    """X10."""

    model = Model(seed)
    for _ in range(250):
        await model.step()
        model.check()


@pytest.mark.parametrize("all_in_sync", [True, False])
def test_compaction_removes_aborted_records_and_later_the_markers_that_all_replicas_have(all_in_sync: bool) -> None:
    async def run() -> list[int]:
        log = new_log()
        # The first marker is then in another segment than its record.
        for key in (b"w", b"x", b"y", b"z"):
            write(log, -1, key)
        for commit in (True, False, False):
            write(log, 1)
            end(log, 1, commit=commit)
        for round_number in range(3):
            for _ in range(6):
                write(log, -1, b"other")
            await log.maintenance.checkpoint()
            await log.compact(
                high_watermark=log.log_end_offset, now_ms=NOW_MS + 10 * round_number, may_purge=all_in_sync
            )
        return [
            header.base_offset
            for _, batches in reads(log, 10)
            for _, header in iter_headers(batches)
            if header.records_count
        ]

    assert simulate(run())[4:] == ([4, 5, 9] if all_in_sync else [4, 5, 7, 9])


@pytest.mark.parametrize("seed", seeds(30))
def test_each_read_lists_the_aborted_transactions_of_its_batches_with_their_first_offsets(seed: int) -> None:
    """As in Kafka, a marker lists its transaction, too, wherever that began. One without records is not listed."""
    rng, log, aborted = random.Random(seed), new_log(LogConfig(segment_bytes=300)), []
    offsets: dict[int, list[int]] = {}
    for producer_id, action in [*((rng.randrange(3), rng.random()) for _ in range(80)), (0, 1), (1, 1), (2, 1)]:
        if action < 0.6:
            offsets.setdefault(producer_id, []).append(write(log, producer_id))
        elif action < 0.65:
            simulate(log.maintenance.checkpoint())
        else:
            marker_offset, records = end(log, producer_id, commit=action < 0.75), offsets.pop(producer_id, [])
            if records and action >= 0.75:
                aborted.append(((producer_id, records[0], marker_offset), {*records, marker_offset}))
    for start in range(log.log_end_offset):
        stop = end_offset(log.read(start, rng.choice((1, 1000)), end_offset=log.log_end_offset, reads=BLOCKING))
        needed = {entry for entry, batches in aborted if not batches.isdisjoint(range(start, stop))}
        overlapping = {entry for entry, _ in aborted if entry[1] < stop and start <= entry[2]}
        assert needed <= set(log.aborted_transactions(start, stop, reads=BLOCKING)) <= overlapping


def test_an_abort_marker_is_listed_even_if_the_start_of_its_transaction_is_unknown() -> None:
    log = new_log(LogConfig(segment_bytes=100))
    write(log, 1)
    marker_offset = end(log, 1, commit=False)
    log.state.segments[-1].snapshot = None
    assert log.aborted_transactions(marker_offset, marker_offset + 1, reads=BLOCKING) == [
        (1, marker_offset, marker_offset)
    ]


def test_a_transaction_is_unstable_until_its_marker_is_below_the_high_watermark() -> None:
    log = new_log()
    write(log, -1)
    write(log, 1)
    write(log, 2)
    end(log, 1, commit=True)
    assert [log.last_stable_offset(high_watermark) for high_watermark in range(5)] == [0, 1, 1, 1, 2]


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.virtual_time
async def test_compaction_does_not_act_on_a_marker_that_may_be_truncated(restarts: bool) -> None:
    log = new_log()
    write(log, 1)
    for _ in range(6):
        write(log, -1, b"other")
    marker_offset = end(log, 1, commit=False)
    await log.maintenance.checkpoint()
    log = restart(log) if restarts else log
    await log.maintenance.checkpoint()
    await log.compact(high_watermark=marker_offset, now_ms=NOW_MS)
    assert values_of(log).count(b"v") == 7
    await log.compact(high_watermark=marker_offset + 1, now_ms=NOW_MS)
    assert values_of(log).count(b"v") < 7


def test_a_repeated_marker_does_not_end_the_next_transaction_of_the_same_epoch() -> None:
    """X1, X5."""
    log = new_log()
    write(log, 1)
    first = end(log, 1, commit=True, decision=10, epoch=3)
    second = write(log, 1)
    assert end(log, 1, commit=True, decision=10, epoch=3) == first
    with pytest.raises(TransactionCoordinatorFencedError):
        end(log, 1, commit=True, decision=10, epoch=2)
    assert log.open_transactions == {1: second}


def test_a_producer_with_an_open_transaction_is_never_evicted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producer_state, "PRODUCERS_MAX", 3)
    log = new_log()
    write(log, 1)
    for producer_id in range(2, 9):
        end(log, producer_id, commit=True)
    log.expire_producers(NOW_MS + 9 * DAY_MS)
    assert [producer_id for producer_id, _ in log.state.producers] == [1]


def test_only_the_verified_producers_transactional_batches_are_appended() -> None:
    log = new_log()
    write(log, 1)
    with pytest.raises(InvalidTransactionStateError):
        log.append_as_leader(batch_of(log, 1, transactional=False), 0, NOW_MS)
    with pytest.raises(InvalidRecordError, match="one producer"):
        log.append_as_leader(
            TransactionalAppend(batch_of(log, 1) + batch_of(log, 2), ProducerIdAndEpoch(1, 0)), 0, NOW_MS
        )
    assert log.log_end_offset == 1


def test_the_aborted_ranges_in_memory_do_not_grow_with_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transaction_index, "ENTRIES_MAX", 10)
    log = new_log(LogConfig())
    for _ in range(100):
        write(log, 1)
        end(log, 1, commit=False)
    for _ in range(2):
        simulate(log.maintenance.checkpoint())
    assert read_committed(log, 1) == {}
    assert sum(len(segment._transactions.aborted) for segment in log.state.segments if segment._transactions) < 10


def test_a_transactional_request_with_a_plain_batch_is_rejected() -> None:
    """Consumers would see its records even if the transaction is aborted."""
    log = new_log()
    request = TransactionalAppend(batch_of(log, 1, transactional=False), ProducerIdAndEpoch(1, 0))
    with pytest.raises(InvalidTransactionStateError, match="not transactional"):
        log.append_as_leader(request, 0, NOW_MS)
    assert (log.log_end_offset, log.producer(1)) == (0, None)
