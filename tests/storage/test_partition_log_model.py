"""PartitionLog behaves like a list of records, with random power failures, kills, restarts and truncations."""

import asyncio
import random
from collections.abc import Coroutine
from itertools import count
from typing import Any

from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from ottla.common.formats import LEVEL_9
from ottla.errors import OttlaError
from ottla.records.batch import parse_header
from ottla.simulator.disk import SimDisk
from ottla.storage.append_times import AppendTimes
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.log_config import LogConfig
from ottla.storage.log_replay import replay
from ottla.storage.partition_log import PartitionLog
from ottla.storage.producers.producer_state import ProducerStates
from ottla.storage.producers.request_ids import id_of
from ottla.storage.work_steps import run_steps
from tests.storage.batches import NOW_MS, batch, batches_of, epochs_in
from tests.support.seeds import scaled

Batches = tuple[tuple[int, int, bytes], ...]
FOLDER = "t-0"


class LogMachine(RuleBasedStateMachine):
    """A log and its model.

    states: the states since the log was last durable, each with the end offset that must survive a power failure. After
    a power failure the log has one of these states, possibly without its last batches.
    """

    @initialize(
        seed=st.integers(0, 2**32), segment_bytes=st.sampled_from([150, 400, 1000, 10_000]), repairable=st.booleans()
    )
    def start(self, seed: int, segment_bytes: int, repairable: bool) -> None:
        """Create a log on an empty disk."""
        self.rng = random.Random(seed)
        self.disk = SimDisk(self.rng)
        self.config = LogConfig(segment_bytes=segment_bytes, index_interval_bytes=100, metadata_level=LEVEL_9)
        self.repairable = repairable
        self.loop = asyncio.new_event_loop()
        self.log = PartitionLog.create(self.disk, FOLDER, self.config, now_ms=NOW_MS)
        # Like LogDirectory, make the directory's name durable before the log contains anything.
        self.run(self.disk.write_atomic(f"{FOLDER}/partition.meta", b"x"))
        self.log_start = 0
        self.durable_start = 0
        self.model: Batches = ()
        self.end = 0
        self.states: list[tuple[Batches, int, int]] = [((), 0, 0)]
        self.epoch = 0
        self.sequences: dict[int, tuple[int, int]] = {}
        self.count = 0

    def run(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine on this machine's event loop."""
        return self.loop.run_until_complete(coroutine)

    def changed(self, model: Batches, end: int) -> None:
        """Record a new state. A truncation reduces the end offset that must survive a power failure."""
        self.model, self.end = model, end
        self.states.append((model, end, min(end, self.states[-1][2])))

    def all_durable(self) -> None:
        """Forget the earlier states, because the log is durable."""
        self.states = [(self.model, self.end, self.end)]

    @rule(records=st.integers(1, 4), size=st.integers(0, 120), bump=st.booleans())
    def append(self, records: int, size: int, bump: bool) -> None:
        """Append a batch as the leader, sometimes in a new epoch."""
        self.epoch += bump
        self.count += 1
        data = batch(*[b"%d" % self.count + b"x" * size] * records)
        info = self.log.append_as_leader(data, self.epoch, NOW_MS)
        assert (info.base_offset, info.duplicate) == (self.end, False)
        self.note(info.base_offset)

    @rule(producer=st.integers(1, 2), records=st.integers(1, 3), retry=st.booleans())
    def append_idempotent(self, producer: int, records: int, retry: bool) -> None:
        """Append a batch of an idempotent producer. A retry must be recognized."""
        entry = self.log.state.producers.get(producer)
        sequence = 0 if entry is None else entry.last_sequence + 1
        self.count += 1
        values = [b"%d" % self.count] * records
        data = batch(*values, producer_id=producer, producer_epoch=0, base_sequence=sequence)
        info = self.log.append_as_leader(data, self.epoch, NOW_MS)
        self.note(info.base_offset)
        if retry:
            again = self.log.append_as_leader(data, self.epoch, NOW_MS)
            assert again.duplicate
            assert again.base_offset == info.base_offset

    @rule(request=st.integers(0, 9))
    def append_request(self, request: int) -> None:
        """Append a Publish request, unless the log already contains it, also after restarts and truncations. The log
        may forget requests whose records were deleted.
        """
        producer = id_of(f"request {request}")
        data = batch(*[b"%d" % request] * (request % 3 + 1), producer_id=producer, base_sequence=0)
        headers = [(base, parse_header(kept)) for base, _, kept in self.model]
        there = [
            base for base, header in headers if header.producer_id == producer and header.next_offset > self.log_start
        ]
        info = self.log.append_as_leader(data, self.epoch, NOW_MS)
        if there:
            assert (info.duplicate, info.base_offset) == (True, there[-1])
        elif not info.duplicate:
            self.note(info.base_offset)

    def note(self, base: int) -> None:
        """Add the appended batch to the model, as the log returns it."""
        data = bytes(self.log.read(base, 1, end_offset=self.log.log_end_offset, reads=BLOCKING))
        self.changed((*self.model, (base, self.epoch, data)), parse_header(data).next_offset)

    @rule()
    def sync(self) -> None:
        """Run one round of group commit. After a new segment, two rounds are needed to sync the whole log."""
        if not self.log.needs_flush:
            return
        ticket = self.log.state.begin_flush()
        self.run(self.disk.sync(ticket.files))
        self.log.state.complete_flush(ticket)
        if not self.log.state.flush_state.dirty:
            self.all_durable()
        else:
            flushed = self.log.flushed_offset
            last, end, least = self.states[-1]
            self.states[-1] = (last, end, max(least, flushed))

    @rule(data=st.data())
    def cut_during_sync(self, data: st.DataObject) -> None:
        """Truncate the log during a sync, which then does not cover later records."""
        if not self.log.needs_flush or self.end <= self.log_start:
            return
        ticket = self.log.state.begin_flush()
        at = data.draw(st.integers(self.log_start, self.end))
        sync = self.loop.create_task(self.disk.sync(ticket.files))
        self.loop.run_until_complete(asyncio.sleep(0))
        self.cut_at(at)
        self.append(1, 5, bump=True)
        self.run(_wait(sync))
        self.log.state.complete_flush(ticket)
        assert self.log.flushed_offset <= max(at, self.log_start)

    @rule(data=st.data())
    def truncate(self, data: st.DataObject) -> None:
        """Truncate the log to any offset."""
        self.cut_at(data.draw(st.integers(self.log_start, self.end)))

    def cut_at(self, offset: int) -> None:
        """Truncate the log and the model."""
        kept = tuple(b for b in self.model if parse_header(b[2]).next_offset <= offset)
        self.log.truncate_to(offset)
        if len(kept) < len(self.model):
            end = parse_header(self.model[len(kept)][2]).base_offset
            self.changed(kept, max(end, self.log_start))

    @rule(ahead=st.integers(0, 50))
    def start_again(self, ahead: int) -> None:
        """Restart the log at a higher offset, like a follower behind its leader's log start, or a snapshot."""
        offset = self.end + ahead
        self.log.state.truncate_fully_and_start_at(offset)
        self.sync()
        self.model, self.end, self.log_start, self.durable_start = (), offset, offset, offset
        self.all_durable()

    @rule()
    def roll(self) -> None:
        """Start a new segment."""
        self.log.state.roll(NOW_MS)

    @rule()
    def checkpoint(self) -> None:
        """Write a checkpoint, after which everything is durable."""
        self.run(self.log.maintenance.checkpoint())
        self.all_durable()
        self.durable_start = self.log_start

    @rule(data=st.data())
    def delete_records(self, data: st.DataObject) -> None:
        """Increase the log start offset, and delete the segments below it."""
        self.log_start = data.draw(st.integers(self.log_start, self.end))
        self.log.state.advance_local_start(self.log_start)
        if self.run(self.log.maintenance.delete_expired(NOW_MS, self.log.flushed_offset)):
            self.all_durable()
            self.durable_start = self.log_start

    @rule(data=st.data(), fails_at=st.none() | st.integers(0, 12), loses_power=st.booleans())
    def free_deleted(self, data: st.DataObject, fails_at: int | None, loses_power: bool) -> None:
        """Delete most of a segment and cut it, perhaps with a crash at one of the steps."""
        for _ in range(3):
            self.append(1, 100, bump=False)
        self.delete_records(data)
        steps = count()

        def step(_: str) -> None:
            if next(steps) == fails_at:
                self.disk.kill()

        self.disk.on_step = step
        try:
            is_cut = self.run(self.log.cutter.free_deleted())
        except OttlaError:
            assert fails_at is not None
            self.disk.on_step = None
            self.power_loss() if loses_power else self.kill()
        else:
            self.disk.on_step = None
            if is_cut:
                self.all_durable()
                self.durable_start = self.log_start

    @rule()
    def copy(self) -> None:
        """Copy the log to a new follower, which starts at the log start offset, possibly within a batch."""
        start, times = self.log.local_start_offset, AppendTimes(NOW_MS, NOW_MS)
        copy = PartitionLog.create(SimDisk(self.rng), FOLDER, self.config)
        copy.state.truncate_fully_and_start_at(start, self.log.state.producers.before(start))
        while copy.log_end_offset < self.end:
            data = self.log.read(copy.log_end_offset, 1, end_offset=self.end, reads=BLOCKING)
            copy.append_as_follower(data, times)
            assert copy.local_start_offset == start
        assert batches_of(copy) == batches_of(self.log)
        assert copy.state.producers.view() == self.log.state.producers.view()

    @rule()
    def power_loss(self) -> None:
        """Lose any unsynced data, and restart."""
        self.disk.crash()
        self.reopen(clean=False)
        found = tuple(batches_of(self.log))
        assert self.possible(found), (found, self.states)
        self.model = (*self.below(self.log.local_start_offset), *found)
        self.end = self.log.log_end_offset
        self.after_restart()

    @rule()
    def kill(self) -> None:
        """Kill the process, which loses no written data, and restart."""
        self.disk.kill()
        self.reopen(clean=False)
        self.after_restart()

    @rule()
    def clean_restart(self) -> None:
        """Close the log and open it again."""
        self.run(self.log.close())
        self.durable_start = self.log_start
        self.disk.kill()
        self.reopen(clean=True)
        assert self.log.flushed_offset == self.end
        self.after_restart()

    def reopen(self, *, clean: bool) -> None:
        """Open the log from the disk."""
        self.log = PartitionLog.open(
            self.disk, FOLDER, self.config, clean=clean, now_ms=NOW_MS, repairable=self.repairable
        )
        assert not self.log.is_damaged
        assert not self.log.lost_end
        assert self.durable_start <= self.log.local_start_offset <= self.log_start
        self.log_start = self.log.local_start_offset

    def after_restart(self) -> None:
        """Sync the log, as LogDirectory does after loading it."""
        while self.log.state.flush_state.dirty:
            ticket = self.log.state.begin_flush()
            self.run(self.disk.sync(ticket.files))
            self.log.state.complete_flush(ticket)
        self.all_durable()

    def below(self, offset: int) -> Batches:
        """Return the batches of the model that end at or before `offset`."""
        return tuple(b for b in self.model if parse_header(b[2]).next_offset <= offset)

    def possible(self, found: Batches) -> bool:
        """Return whether a power failure can result in these batches."""
        start = self.log.local_start_offset
        log_end = self.log.log_end_offset
        for state, end, least in self.states:
            visible = tuple(b for b in state if parse_header(b[2]).next_offset > start)
            if visible[: len(found)] == found and least <= log_end <= end:
                return True
        return False

    @precondition(lambda self: hasattr(self, "log"))
    @invariant()
    def reads_are_the_model(self) -> None:
        """Compare all batches and leader epochs with the model."""
        log = self.log
        assert log.log_end_offset == self.end
        assert log.local_start_offset == self.log_start
        visible = [b for b in self.model if parse_header(b[2]).next_offset > self.log_start]
        limit = self.rng.choice((1, 200, 1 << 20))
        assert batches_of(log, max_bytes=limit) == visible
        for base, epoch, _ in visible:
            assert log.state.epochs.epoch_at(max(base, self.log_start)) == epoch
        told = [(e, max(s, self.log_start)) for e, s in epochs_in(visible)]
        assert [entry for entry in log.state.epochs.entries() if entry in told] == told

    @precondition(lambda self: hasattr(self, "log"))
    @invariant()
    def producers_are_a_function_of_the_log(self) -> None:
        """G4: the producer state can be computed from the log, as long as nothing was deleted."""
        if self.log.state.segments[0].base_offset == 0 and self.log_start == 0:
            rebuilt = ProducerStates()
            run_steps(replay(self.log.state.segments, 0, self.end, rebuilt, None, NOW_MS))
            assert rebuilt.view() == self.log.state.producers.view()

    def teardown(self) -> None:
        """Close the event loop."""
        if hasattr(self, "loop"):
            self.loop.close()


async def _wait(task: asyncio.Task[None]) -> None:
    await task


TestLogMachine = LogMachine.TestCase
TestLogMachine.settings = settings(
    max_examples=scaled(200), stateful_step_count=30, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
