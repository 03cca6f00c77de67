"""Durable Raft state survives every crash, and incomplete writes have no effect (R1, R2, R10 to R12)."""

import asyncio
import random
from collections import deque
from collections.abc import Awaitable, Callable, Sequence

import pytest

from ottla.errors import OttlaError
from ottla.kraft import snapshot_file
from ottla.kraft.raft.messages import DirectoryIds, Entry, EntryKind, HardState, SnapshotMeta
from ottla.kraft.raft.ready import ChunkReceived, ChunkToSend, Persist, Restored
from ottla.kraft.store import FOLDER, RaftStore
from ottla.kraft.store_writer import StoreWriter
from ottla.simulator.disk import SimDisk
from ottla.simulator.loop import simulate
from ottla.storage.errors import DiskFullError, LogDamagedError, UnreadableFileError
from tests.kraft.raft.bench import entries_of, snapshot_of
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time


def _persist(
    *entries: Entry,
    state: HardState | None = None,
    cut: int | None = None,
    snapshot: SnapshotMeta | None = None,
    sequence: int = 1,
) -> deque[Persist]:
    return deque([Persist(sequence, state, snapshot, cut, entries)])


class CrashError(Exception):
    """A simulated power failure."""


def _fail_at(disk: SimDisk, step: int) -> list[str]:
    """Let the power fail before the durable step with this number. Returns a list that receives the steps."""
    steps: list[str] = []

    def on_step(name: str) -> None:
        steps.append(name)
        if len(steps) > step:
            raise CrashError(name)

    disk.on_step = on_step
    return steps


def _after_every_crash(
    prepare: Callable[[RaftStore], Awaitable[None]],
    work: Callable[[RaftStore], Awaitable[None]],
    check: Callable[[Restored, bool], None],
    segment_bytes: int = 1 << 20,
) -> int:
    """Run `work` with a crash before each of its durable steps, and `check` the state. Returns the number of steps."""
    for step in range(1000):
        for seed in range(6):
            done = simulate(_crash_once(prepare, work, check, step, seed, segment_bytes))
        if done:
            return step
    raise AssertionError("the work never ends")


async def _crash_once(
    prepare: Callable[[RaftStore], Awaitable[None]],
    work: Callable[[RaftStore], Awaitable[None]],
    check: Callable[[Restored, bool], None],
    step: int,
    seed: int,
    segment_bytes: int,
) -> bool:
    disk = SimDisk(random.Random(seed))
    store = await RaftStore.open(disk, segment_bytes=segment_bytes)
    await prepare(store)
    _fail_at(disk, step)
    try:
        await work(store)
        done = True
    except CrashError, OttlaError:
        done = False
    disk.on_step = None
    disk.crash()
    found = (await RaftStore.open(disk, segment_bytes=segment_bytes)).restored()
    check(found, done)
    # A second restart finds the same state.
    disk.crash()
    again = await RaftStore.open(disk, segment_bytes=segment_bytes)
    assert again.restored() == found
    return done


async def _nothing(_: RaftStore) -> None:
    pass


async def test_persisted_state_survives_a_crash() -> None:
    disk = SimDisk(random.Random(1))
    store = await RaftStore.open(disk)
    assert store.restored() == Restored(entries=[])
    entries = [
        Entry(1, 1, EntryKind.NOOP),
        Entry(2, 1, EntryKind.COMMAND, b"x"),
        Entry(3, 4, EntryKind.MEMBERSHIP, b"\0" * 5000),
    ]
    await store.persist(_persist(*entries, state=HardState(4, 2)))
    disk.crash()
    found = (await RaftStore.open(disk)).restored()
    assert found.hard_state == HardState(4, 2)
    assert list(found.entries) == entries


def test_r2_after_a_crash_term_and_vote_are_both_old_or_both_new() -> None:
    async def old(store: RaftStore) -> None:
        await store.persist(_persist(state=HardState(3, 1)))

    async def new(store: RaftStore) -> None:
        await store.persist(_persist(state=HardState(4, 2)))

    def check(found: Restored, done: bool) -> None:
        assert found.hard_state in ([HardState(4, 2)] if done else [HardState(3, 1), HardState(4, 2)])

    assert _after_every_crash(old, new, check) >= 1


def test_r1_after_a_crash_all_persisted_entries_are_there() -> None:
    entries = entries_of(1, 1, 1, 2, 2)

    async def work(store: RaftStore) -> None:
        await store.persist(_persist(*entries[:2], state=HardState(1, 1)))
        await store.persist(_persist(*entries[2:], state=HardState(2, 1)))

    def check(found: Restored, done: bool) -> None:
        kept = list(found.entries)
        assert kept == entries[: len(kept)]
        if done:
            assert kept == entries
        if any(entry.term == 2 for entry in kept):
            assert found.hard_state.term == 2, "a term must be durable before its entries"

    _after_every_crash(_nothing, work, check)


def test_after_a_crash_replaced_entries_are_all_old_or_all_new() -> None:
    old, new = entries_of(1, 1, 1, 1, 1), entries_of(1, 1, 3, 3)

    async def before(store: RaftStore) -> None:
        await store.persist(_persist(*old))

    async def work(store: RaftStore) -> None:
        await store.persist(_persist(*new[2:], cut=3, state=HardState(3, None)))

    def check(found: Restored, done: bool) -> None:
        kept = list(found.entries)
        allowed = [new] if done else [old, *(new[:length] for length in range(2, 5))]
        assert kept in allowed

    _after_every_crash(before, work, check)


async def _receive(store: RaftStore, snapshot: SnapshotMeta, data: bytes) -> None:
    for offset in range(0, len(data), 4):
        store.write_chunk(ChunkReceived(snapshot, offset, data[offset : offset + 4]))


@pytest.mark.parametrize("terms", [(), (1, 1), (1, 1, 1, 1), tuple(1 for _ in range(20))])
def test_r10_after_a_crash_a_snapshot_is_installed_completely_or_not_at_all(terms: tuple[int, ...]) -> None:
    """hashicorp f10b599: the old log must never be found next to the snapshot."""
    old, data = entries_of(*terms), b"all of the state"
    snapshot = snapshot_of(9, 5, 1, 2, 3, data=data)
    after = entries_of(5, 6, after=9)

    async def before(store: RaftStore) -> None:
        if old:
            await store.persist(_persist(*old, state=HardState(1, None)))

    async def work(store: RaftStore) -> None:
        await _receive(store, snapshot, data)
        await store.persist(_persist(*after, snapshot=snapshot, state=HardState(6, None)))

    def check(found: Restored, done: bool) -> None:
        if found.snapshot is None:
            assert not done
            assert list(found.entries) == old
        else:
            assert found.snapshot == snapshot
            assert list(found.entries) == after[: len(found.entries)]
            assert not done or list(found.entries) == after

    assert _after_every_crash(before, work, check) >= 4


@pytest.mark.level("ci")
def test_r10_a_crash_during_a_snapshot_or_compaction_loses_nothing() -> None:
    entries = entries_of(*(1 for _ in range(60)))
    snapshot = snapshot_of(50, 1, 1, data=b"fifty")

    async def before(store: RaftStore) -> None:
        for entry in entries:
            await store.persist(_persist(entry))

    async def work(store: RaftStore) -> None:
        await store.save_snapshot(snapshot, b"fifty")
        await store.compact(45)

    def check(found: Restored, done: bool) -> None:
        kept = list(found.entries)
        assert kept == entries[-len(kept) :]
        if found.snapshot is None:
            assert not done
            assert kept == entries
        else:
            assert kept[0].index <= 51
        if done:
            assert kept[0].index == 45

    _after_every_crash(before, work, check, segment_bytes=500)


async def test_compaction_deletes_segments_and_older_snapshots() -> None:
    disk = SimDisk(random.Random(2))
    store = await RaftStore.open(disk, segment_bytes=1000)
    for round_ in range(5):
        for entry in entries_of(*(1 for _ in range(100)), after=100 * round_):
            await store.persist(_persist(entry))
        index = 100 * round_ + 90
        await store.save_snapshot(snapshot_of(index, 1, 1), b"state")
        await store.compact(index - 20)
    files = [name for name in disk.files() if FOLDER in name]
    assert len([name for name in files if name.endswith(".checkpoint") and "-" in name[-20:]]) == 1
    assert disk.used_bytes() < 10_000
    found = (await RaftStore.open(disk, segment_bytes=1000)).restored()
    assert found.entries[0].index == 470
    assert found.entries[-1].index == 500


async def test_a_snapshot_can_be_copied_to_another_store() -> None:
    data = bytes(range(256)) * 10
    snapshot = snapshot_of(7, 2, 1, 2, data=data)
    source = await RaftStore.open(SimDisk(random.Random(1)))
    await source.persist(_persist(*entries_of(*(2 for _ in range(7)))))
    await source.save_snapshot(snapshot, data)
    target = await RaftStore.open(SimDisk(random.Random(2)))
    for offset in range(0, len(data), 1000):
        length = min(1000, len(data) - offset)
        chunk = source.read_chunk(ChunkToSend(1, 2, 2, snapshot, offset, length, DirectoryIds()))
        assert chunk is not None
        target.write_chunk(ChunkReceived(snapshot, offset, chunk))
    await target.persist(_persist(snapshot=snapshot))
    assert target.snapshot_data() == data
    other = snapshot_of(8, 2, 1, 2, data=data)
    assert source.read_chunk(ChunkToSend(1, 2, 2, other, 0, 10, DirectoryIds())) is None, "this is another snapshot"


async def test_a_restarted_transfer_discards_the_first_attempt() -> None:
    store = await RaftStore.open(SimDisk(random.Random(1)))
    first, second = snapshot_of(5, 1, 1, data=b"aaaaaaaa"), snapshot_of(6, 1, 1, data=b"bbbb")
    store.write_chunk(ChunkReceived(first, 0, b"aaaa"))
    store.write_chunk(ChunkReceived(second, 0, b"bbbb"))
    await store.persist(_persist(snapshot=second))
    assert store.snapshot_data() == b"bbbb"


async def test_the_later_of_two_snapshots_is_installed() -> None:
    disk = SimDisk(random.Random(1))
    store = await RaftStore.open(disk)
    first, second = snapshot_of(5, 1, 1, data=b"aaaa"), snapshot_of(9, 1, 1, data=b"bbbb")
    await _receive(store, first, b"aaaa")
    await _receive(store, second, b"bbbb")
    await store.persist(deque([Persist(1, None, first, None, ()), Persist(2, None, second, None, ())]))
    disk.crash()
    reopened = await RaftStore.open(disk)
    assert reopened.restored().snapshot == second
    assert reopened.snapshot_data() == b"bbbb"


async def test_a_damaged_vote_raises_an_error() -> None:
    disk = SimDisk(random.Random(1))
    store = await RaftStore.open(disk)
    await store.persist(_persist(state=HardState(3, 1)))
    disk.flip_bit(f"{FOLDER}/quorum-state", 15)
    with pytest.raises(UnreadableFileError, match="quorum-state"):
        await RaftStore.open(disk)


@pytest.mark.parametrize("position", [3, 30, -1])
async def test_the_error_for_a_damaged_snapshot_names_it_and_nothing_is_deleted(position: int) -> None:
    disk = SimDisk(random.Random(1))
    store = await RaftStore.open(disk)
    await store.persist(_persist(*entries_of(1, 1, 1)))
    await store.save_snapshot(snapshot_of(2, 1, 1), b"state")
    (path,) = [name for name in disk.files() if name.endswith("-0000000001.checkpoint")]
    size = len(disk.files()[path])
    disk.flip_bit(path, position % size)
    files = set(disk.files())
    with pytest.raises(UnreadableFileError, match=r"-0000000001\.checkpoint"):
        (await RaftStore.open(disk)).snapshot_data()
    assert set(disk.files()) >= files


async def test_a_voter_whose_log_was_deleted_does_not_start_with_an_empty_one() -> None:
    disk = SimDisk(random.Random(1))
    await (await RaftStore.open(disk)).persist(_persist(*entries_of(1), state=HardState(term=1)))
    await disk.remove(next(name for name in disk.files() if name.endswith(".log")))
    with pytest.raises(LogDamagedError, match="has a vote but no log"):
        await RaftStore.open(disk)


async def test_missing_entries_between_snapshot_and_log_raise_an_error() -> None:
    disk = SimDisk(random.Random(1))
    store = await RaftStore.open(disk, segment_bytes=200)
    for entry in entries_of(*(1 for _ in range(20))):
        await store.persist(_persist(entry))
    await store.save_snapshot(snapshot_of(15, 1, 1), b"state")
    await store.compact(15)
    (path,) = [name for name in disk.files() if name.endswith("-0000000001.checkpoint")]
    await disk.remove(path)
    with pytest.raises(LogDamagedError, match="entries 1 to 14"):
        await RaftStore.open(disk, segment_bytes=200)


async def test_s1_after_a_failed_sync_nothing_more_is_persisted() -> None:
    disk = SimDisk(random.Random(1))
    store = await RaftStore.open(disk)
    disk.fail_next_sync()
    with pytest.raises(OttlaError):
        await store.persist(_persist(*entries_of(1)))
    with pytest.raises(OttlaError):
        await store.persist(_persist(*entries_of(1, 1)[1:]))


async def test_writes_that_failed_on_a_full_disk_can_be_repeated() -> None:
    disk = SimDisk(random.Random(1))
    store = await RaftStore.open(disk)
    disk.capacity = disk.used_bytes() + 300
    entries = [Entry(index, 1, EntryKind.COMMAND, b"x" * 100) for index in range(1, 6)]
    persists = deque(Persist(entry.index, HardState(1, entry.index), None, None, (entry,)) for entry in entries)
    with pytest.raises(DiskFullError):
        await store.persist(persists)
    assert 0 < len(persists) <= 5
    disk.capacity = None
    await store.persist(persists)
    disk.crash()
    found = (await RaftStore.open(disk)).restored()
    assert list(found.entries) == entries
    assert found.hard_state == HardState(1, 5)


@pytest.mark.parametrize("seed", seeds(20))
async def test_r11_concurrent_appends_and_snapshots_keep_every_index_once(seed: int) -> None:
    """redpanda 189098d7ee: appends during a truncation of the log's beginning."""

    rng = random.Random(seed)
    disk = SimDisk(rng, sync_seconds=(0.0, 0.01))
    store = await RaftStore.open(disk, segment_bytes=400)
    writer = StoreWriter(store, lambda: None)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(writer.run_writes())
        last = 0
        for sequence in range(1, 80):
            entries = entries_of(*(1 for _ in range(rng.randrange(1, 4))), after=last)
            last = entries[-1].index
            writer.persist(Persist(sequence, None, None, None, tuple(entries)))
            await asyncio.sleep(rng.uniform(0, 0.01))
            durable = store.restored().entries[-1].index if writer.persisted_sequence else 0
            if not writer.saving_snapshot and durable > 5:
                snapshot = snapshot_of(durable - 2, 1, 1)
                writer.save_snapshot(snapshot, b"state", _keep_behind(durable - 4))
        writer.stop()
    assert writer.persisted_sequence == 79
    disk.crash()
    found = (await RaftStore.open(disk, segment_bytes=400)).restored()
    indexes = [entry.index for entry in found.entries]
    assert indexes == list(range(indexes[0], last + 1))
    assert indexes[0] <= found.snapshot.index + 1


def _keep_behind(first: int) -> Callable[[SnapshotMeta], int]:
    return lambda _: first


@pytest.mark.parametrize("seed", seeds(60))
async def test_random_writes_with_power_failures_match_a_list(seed: int) -> None:
    rng = random.Random(seed)
    disk = SimDisk(rng)
    store = await RaftStore.open(disk, segment_bytes=600)
    log: list[Entry] = []
    term = 1
    for sequence in range(1, 40):
        term += rng.random() < 0.3
        cut = rng.randrange(1, len(log) + 1) if log and rng.random() < 0.3 else None
        kept = log if cut is None else log[: cut - 1]
        new = [Entry(len(kept) + 1 + n, term, EntryKind.COMMAND, b"%d" % sequence) for n in range(3)]
        candidate = [*kept, *new]
        if rng.random() < 0.2:
            _fail_at(disk, rng.randrange(3))
        try:
            await store.persist(_persist(*new, cut=cut, state=HardState(term, None), sequence=sequence))
            log = candidate
        except CrashError, OttlaError:
            disk.on_step = None
            disk.crash()
            store = await RaftStore.open(disk, segment_bytes=600)
            found = list(store.restored().entries)
            assert _is_one_of(found, log, kept, candidate)
            log = found
        disk.on_step = None
    disk.crash()
    store = await RaftStore.open(disk, segment_bytes=600)
    assert list(store.restored().entries) == log


def _is_one_of(found: Sequence[Entry], old: Sequence[Entry], kept: Sequence[Entry], new: Sequence[Entry]) -> bool:
    """Return whether the log is the old one, or the new one, possibly without some of its new entries."""
    return found == old or (len(found) >= len(kept) and found == list(new)[: len(found)])


async def test_an_older_snapshot_does_not_replace_an_installed_one() -> None:
    """The node was still writing its own snapshot when the leader's arrived."""
    disk = SimDisk(random.Random(1))
    store = await RaftStore.open(disk)
    installed = snapshot_of(9, 1, 1, data=b"new")
    await _receive(store, installed, b"new")
    await store.persist(_persist(snapshot=installed))
    await store.save_snapshot(snapshot_of(5, 1, 1, data=b"old"), b"old")
    assert (store.snapshot, store.snapshot_data()) == (installed, b"new")
    disk.crash()
    assert snapshot_file.find(disk, FOLDER) == [snapshot_file.file_name(installed)]


@pytest.mark.parametrize("data", [b"stat", b"state!"])
async def test_a_snapshot_with_a_wrong_size_is_refused_and_stays(data: bytes) -> None:
    disk, snapshot = SimDisk(random.Random(1)), snapshot_of(2, 1, 1)
    await (await RaftStore.open(disk)).save_snapshot(snapshot, b"state")
    path = f"{FOLDER}/{snapshot_file.file_name(snapshot)}"
    disk.overwrite(path, snapshot_file.head(snapshot) + data)
    with pytest.raises(UnreadableFileError, match="bytes instead of"):
        await RaftStore.open(disk)
    assert disk.exists(path)


@pytest.mark.parametrize("snapshot_fits", [False, True])
async def test_a_full_disk_during_a_snapshot_or_compaction_does_not_stop_the_writer(snapshot_fits: bool) -> None:
    disk = SimDisk(random.Random(1))
    store = await RaftStore.open(disk, segment_bytes=200)
    entries, snapshot = entries_of(*[1] * 11), snapshot_of(8, 1, 1)
    for entry in entries[:-1]:
        await store.persist(_persist(entry))
    disk.capacity = disk.used_bytes() + (len(snapshot_file.head(snapshot) + b"state") if snapshot_fits else 0)
    writer = StoreWriter(store, lambda: None)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(writer.run_writes())
        writer.save_snapshot(snapshot, b"state", _keep_behind(9))
        await asyncio.sleep(1)
        assert not writer.saving_snapshot
        disk.capacity = None
        writer.persist(Persist(1, None, None, None, (entries[-1],)))
        writer.stop()
    disk.crash()
    restored = (await RaftStore.open(disk, segment_bytes=200)).restored()
    assert (restored.snapshot, list(restored.entries)) == (snapshot if snapshot_fits else None, entries)
