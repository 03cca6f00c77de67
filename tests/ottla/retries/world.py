"""A model of a partition, its retry log, its dead letters and its group. The partition's owners die, are replaced, and
continue as zombies for a while; an operator redrives dead letters and resets the group.

Each action is carried out at a random time, but the appends of one owner keep their order.
"""

import json
import random
from collections import deque
from collections.abc import Iterator
from typing import NamedTuple

from ottla.retries.core.actions import (
    CollectDeadLetters,
    HandlerCall,
    ResolveRetry,
    RetryAction,
    SendToDeadLetters,
    StoreAttempt,
    StoreForRetry,
)
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.finished_offsets import encode, is_reset
from ottla.retries.core.key_scheduler import NEVER_MS, HandlerLimits
from ottla.retries.core.log_cleaning import rewriting_steps
from ottla.retries.core.partition_work import QueueLimit
from ottla.retries.core.policy import Failure, Retry
from ottla.retries.core.process_calls import ProcessCalls
from ottla.retries.core.redrive import Redrive, RedrivenRecord
from ottla.retries.core.redrive import read as read_redrive
from ottla.retries.core.retry_log_records import FROM_SOURCE, RetryLogRecord, RetryRecordType, attempt_mark, read
from ottla.retries.core.retry_log_state import RecordLocation, RetryLogState

KEYS = (b"a", b"b", b"c", b"d", None)
STEP_MS = 50
CLEAN_FROM = 30


class Record(NamedTuple):
    """A record of the source partition. failures: number of calls that fail before one succeeds. non_retryable: every
    call fails until the record is redriven. deadly: number of calls that kill their process.
    """

    offset: int
    key: bytes | None
    failures: int
    non_retryable: bool
    deadly: int

    @property
    def is_wrong(self) -> bool:
        """Whether its handler fails for it when there is no outage."""
        return bool(self.failures or self.non_retryable or self.deadly)


class Effect(NamedTuple):
    """A successful handler call."""

    offset: int
    owner: int


class DeadLetterCopy(NamedTuple):
    """A record in the dead-letter topic."""

    offset: int
    key: bytes | None


class Entry(NamedTuple):
    """A record in the retry log."""

    key: bytes | None
    mark: RetryLogRecord
    value: bytes


class Owner:
    """A worker that owns the partition, or believes that it does."""

    def __init__(self, world: World, generation: int) -> None:
        self.world = world
        self.generation = generation
        committed, metadata = world.committed
        self.claim = world.append(None, RetryLogRecord(RetryRecordType.CLAIM, offset=committed))
        if is_reset(committed, metadata):
            replayed = [waiting.offset for waiting in world.retry_state().waiting() if waiting.offset >= committed]
            world.append(None, RetryLogRecord(RetryRecordType.RESET, self.claim), json.dumps(replayed).encode())
            world.committed = (committed, encode(committed, ()))
        self.limits = HandlerLimits(world.rng.choice((1, 3)), 20, world.together, world.on_node, world.on_node)
        calls = None if world.on_node else ProcessCalls().join()
        self.engine = RetryEngine(world.retry, world.retry_state(), committed, metadata, self.limits, calls=calls)
        self.cleaning: Iterator[None] | None = None
        self.seen = len(world.log)
        self.redrives = 0
        self.read_to = committed
        self.running: list[HandlerCall] = []
        self.batch = range(0)
        self.appending: deque[RetryAction] = deque()

    @property
    def is_zombie(self) -> bool:
        """Whether another worker owns the partition now."""
        return self.generation != self.world.generation

    def step(self) -> None:
        """Take one random step."""
        world, engine = self.world, self.engine
        rng = world.rng
        if self.limits.together and engine.next_batch_size:
            self.batch = engine.begin_batch(world.now_ms)
            self.running += [HandlerCall(offset, 1, None) for offset in self.batch]
        while not self.batch and (run := engine.begin_call(world.now_ms)) is not None:
            self.running.append(run)
        self.appending.extend(engine.take_actions())
        if world.on_node and rng.random() < 0.05:
            engine.read_limit = None if engine.read_limit else QueueLimit.READ_AHEAD
        choice = rng.random()
        if self.cleaning is not None and rng.random() < 0.5:
            if next(self.cleaning, self) is self:
                self.cleaning = None
        elif choice < 0.3:
            self._fetch(rng.randint(1, 4))
        elif choice < 0.6 and self.running and (world.zombies_work or not self.is_zombie):
            self._call()
        elif choice < 0.85 and self.appending:
            self._append(self.appending.popleft())
        elif choice < 0.92:
            self._look()
        elif choice < 0.94 and self.cleaning is None and len(world.log) - world.log_start > CLEAN_FROM:
            self.cleaning = self._clean()
        elif choice > 0.95:
            world.commit(self.generation, engine.position(0))

    def _fetch(self, count: int) -> None:
        count = min(count, self.engine.room)
        records = self.world.source[self.read_to : self.read_to + count]
        self.read_to += len(records)
        self.engine.on_fetch([(each.offset, each.key, 0) for each in records])

    def _call(self) -> None:
        """Finish one handler call, with one record or with the whole batch."""
        world, rng = self.world, self.world.rng
        batch = [self.running.pop(rng.randrange(len(self.running)))]
        if self.limits.together:
            batch, self.running = sorted(batch + self.running), []
        for run in batch:
            if world.kills(run.offset):
                world.dies(self)
                return
        failing = {run.offset for run in batch if world.fails(run.offset)}
        at_once, self.batch = range(0) if failing else self.batch, range(0)
        firsts: dict[bytes | None, int] = {}
        for run in batch:
            if run.offset in failing:
                firsts.setdefault(world.source[run.offset].key, run.offset)
        firsts.pop(None, None)
        followers = {run.offset for run in batch if run.offset > firsts.get(world.source[run.offset].key, NEVER_MS)}
        for offset in followers:
            self.engine.on_cancel(offset)
        for run in batch:
            if run.offset in failing - followers:
                non_retryable = world.source[run.offset].non_retryable
                self.engine.on_failure(run.offset, Failure(non_retryable), world.now_ms)
            elif run.offset not in followers:
                assert run.offset not in world.over or self.is_zombie, "an old record came back"
                world.effects.append(Effect(run.offset, self.generation))
                world.overtaken |= world.hit_by_outage
                if not at_once:
                    self.engine.on_success(run.offset)
        if at_once:
            self.engine.on_batch_success(at_once)

    def _append(self, act: RetryAction) -> None:
        world = self.world
        if isinstance(act, CollectDeadLetters):
            self._gather(act)
            return
        if isinstance(act, StoreForRetry) and world.refuses_copies and world.rng.random() < 0.2 and self._refuse(act):
            return
        record, at = world.source[act.offset], 0
        match act:
            case StoreForRetry(offset, tries):
                mark = attempt_mark(RetryRecordType.IN_RETRY_LOG, offset, FROM_SOURCE, tries)
                at = world.append(record.key, mark._replace(claim=self.claim))
            case StoreAttempt(offset, dead_letter, tries, _):
                mark = attempt_mark(RetryRecordType.ATTEMPT, offset, dead_letter, tries)
                world.append(record.key, mark._replace(claim=self.claim))
                if self._is_fenced():
                    return
            case ResolveRetry(offset, dead_letter, how, _):
                if dead_letter != FROM_SOURCE and self.claim == world.claim:
                    assert dead_letter not in world.came_back, f"letter {dead_letter} came back twice"
                    world.came_back.add(dead_letter)
                mark = RetryLogRecord(RetryRecordType.RESOLVED, self.claim, offset, dead_letter, how=how)
                world.append(record.key, mark)
            case SendToDeadLetters(offset, _, _, follows, unwanted):
                is_due = follows or unwanted or record.is_wrong or offset in world.overtaken
                assert is_due, f"record {offset} was given up, but nothing is wrong"
                world.dead_letters.append(DeadLetterCopy(offset, record.key))
        self.engine.on_write(act, at)

    def _refuse(self, copy: StoreForRetry) -> bool:
        """Refuse a copy and the later ones of its key, unless the engine needs them."""
        key_of = self.engine.key_of
        later = [act for act in self.appending if isinstance(act, StoreForRetry)]
        later = [act for act in later if key_of(act.offset) == key_of(copy.offset)]
        if not self.engine.cancel_copies(key_of(copy.offset), {act.offset for act in (copy, *later)}, 0):
            return False
        self.appending = deque(act for act in self.appending if not any(act is each for each in later))
        return True

    def _is_fenced(self) -> bool:
        """An owner ends when it sees another claim before its own record."""
        if self.claim == self.world.claim:
            return False
        self.world.owners.remove(self)
        return True

    def _gather(self, act: CollectDeadLetters) -> None:
        """Redrive a key's dead letters that arrived after the last read."""
        world = self.world
        found = [
            RedrivenRecord(dead_letter.offset, number, number)
            for number, dead_letter in enumerate(world.dead_letters)
            if number >= act.read_to and dead_letter.key == act.key and number not in world.settled
        ]
        wanted = Redrive(found, (), len(world.dead_letters), opened=True)
        world.fixed.update(each.offset for each in found)
        mark = RetryLogRecord(RetryRecordType.REDRIVE, self.claim, how=str(self.generation))
        world.append(act.key, mark, wanted.value())
        if self._is_fenced():
            return
        self.engine.on_redrive(act.key, wanted, len(world.log) - 1)
        self.engine.on_write(act, 0)

    def _look(self) -> None:
        """Apply others' redrives from the retry log."""
        for at, (key, mark, value) in enumerate(self.world.log[self.seen :], self.seen):
            theirs = mark.how != str(self.generation)
            if mark.kind is RetryRecordType.REDRIVE and mark.claim == self.claim and theirs:
                self.engine.on_redrive(key, read_redrive(value), at)
                self.redrives += 1
        self.seen = len(self.world.log)

    def _clean(self) -> Iterator[None]:
        """Rewrite the retry log in steps, and drop its old records. Anything may happen between the steps."""
        world, engine = self.world, self.engine
        self._look()
        position = engine.position(0)
        if not world.commit(self.generation, position):
            return
        world.settled |= engine.redriven_dead_letters
        world.append(None, RetryLogRecord(RetryRecordType.LEFT, self.claim))
        claim = self.claim = world.append(None, RetryLogRecord(RetryRecordType.CLAIM, offset=position[0]))
        redrives = self.redrives
        for step in rewriting_steps(engine):
            for copy in step:
                mark = copy.mark._replace(claim=claim, how=copy.mark.how or str(self.generation))
                at = world.append(copy.key, mark, copy.value)
                if copy.place is not None:
                    engine.on_copy_moved(copy.mark.offset, copy.place, RecordLocation(at))
            if world.rng.random() < 0.02:
                world.rebalance()
            yield
        self._look()
        if world.claim == claim and self.redrives == redrives:
            before = self._waiting_in_log()
            world.log_start = claim
            assert self._waiting_in_log() == before, "a cleaning has changed what waits"

    def _waiting_in_log(self) -> set[tuple[int, int]]:
        """Return the offsets and dead letters of the unfinished records that the next owner would find."""
        waiting = self.world.retry_state().waiting()
        return {(each.offset, each.dead_letter) for each in waiting if self.engine.has_copy(each.offset)}


class Person:
    """An operator who redrives a key's dead letters or acts on a waiting record. May be killed between steps."""

    def __init__(self, world: World) -> None:
        self.steps = self._ask(world) if world.outages and world.rng.random() < 0.2 else self._work(world)

    def _ask(self, world: World) -> Iterator[None]:
        """Request that a waiting record is retried at once, or given up."""
        claim = world.claim
        yield
        waiting = list(world.retry_state().waiting())
        if waiting:
            chosen = world.rng.choice(waiting)
            offsets = [chosen.offset]
            wanted = Redrive(given_up=offsets) if world.rng.random() < 0.5 else Redrive(retry_now=offsets)
            world.append(chosen.key, RetryLogRecord(RetryRecordType.REDRIVE, claim), wanted.value())

    def _work(self, world: World) -> Iterator[None]:
        claim = world.claim
        yield
        read_to = len(world.dead_letters)
        waiting = [number for number in range(read_to) if number not in world.settled]
        yield
        if not waiting:
            return
        key = world.dead_letters[world.rng.choice(waiting)].key
        chosen = [number for number in waiting if world.dead_letters[number].key == key]
        back = [RedrivenRecord(world.dead_letters[number].offset, number, number) for number in chosen]
        world.fixed.update(each.offset for each in back)
        yield
        counts = claim == world.claim
        world.append(key, RetryLogRecord(RetryRecordType.REDRIVE, claim), Redrive(back, (), read_to).value())
        yield
        if counts:
            world.settled.update(chosen)


class World:
    """The whole simulation. The same seed gives the same history."""

    def __init__(
        self,
        seed: int,
        retry: Retry,
        records: int = 40,
        *,
        zombies_work: bool = True,
        together: bool = False,
        deadly: bool = False,
        outages: int = 0,
        on_node: bool = False,
        refuses_copies: bool = False,
    ) -> None:
        """zombies_work: whether a worker that has lost the partition still runs handlers; it appends in any case.
        deadly: some handlers kill their process. outages: number of periods in which all handlers fail.
        on_node: the owners are nodes, which are often short of memory, and then move keys that have not failed.
        """
        self.on_node, self.refuses_copies = on_node, refuses_copies
        self.zombies_work = zombies_work
        self.together = together
        self.rng = random.Random(seed)
        self.retry = retry
        self.now_ms = 0
        begins_ms = [self.rng.randint(0, 60_000) for _ in range(outages)]
        self.outages = [(begin_ms, begin_ms + self.rng.randint(1000, 40_000)) for begin_ms in begins_ms]
        self.source = [self._record(offset, deadly) for offset in range(records)]
        self.log: list[Entry] = []
        self.log_start = 0
        self.dead_letters: list[DeadLetterCopy] = []
        self.settled: set[int] = set()
        """Dead letters whose redrive has been recorded."""
        self.fixed: set[int] = set()
        """Offsets of the records that were redriven."""
        self.came_back: set[int] = set()
        """Dead letters that were handled again, or given up again."""
        self.person: Person | None = None
        self.committed = (0, "")
        self.generation = 0
        self.calls = [0] * records
        self.deaths = [0] * records
        self.effects: list[Effect] = []
        self.claim = -1
        self.over: set[int] = set()
        """Offsets of records whose effect must not happen again."""
        self.hit_by_outage: set[int] = set()
        self.overtaken: set[int] = set()
        """Offsets of records that failed in an outage before another record succeeded."""
        self.skipped: set[int] = set()
        """Offsets that the operator has reset the group past."""
        self.owners: list[Owner] = []

    def _record(self, offset: int, deadly: bool) -> Record:
        kind = self.rng.random()
        failures = self.rng.randint(1, 12) if kind < 0.25 else 0
        # Some records always kill their process, until they become dead letters and are fixed.
        ends = self.rng.choice((1, 5, 10**9)) if deadly and 0.5 < kind < 0.53 else 0
        return Record(offset, self.rng.choice(KEYS), failures, kind > 0.97, ends)

    def fails(self, offset: int) -> bool:
        """Whether this handler call fails. A redriven record counts as fixed."""
        record = self.source[offset]
        if any(begin_ms <= self.now_ms < end_ms for begin_ms, end_ms in self.outages):
            self.hit_by_outage.add(offset)
            return True
        self.calls[offset] += 1
        if offset in self.fixed:
            return False
        return record.non_retryable or self.calls[offset] <= record.failures

    def kills(self, offset: int) -> bool:
        """Whether this handler call kills its process."""
        self.deaths[offset] += 1
        return offset not in self.fixed and self.deaths[offset] <= self.source[offset].deadly

    def dies(self, owner: Owner) -> None:
        """Kill an owner's process."""
        if owner.is_zombie:
            self.owners.remove(owner)
        else:
            self.rebalance(dead=owner)

    def append(self, key: bytes | None, mark: RetryLogRecord, value: bytes = b"") -> int:
        """Append a record to the retry log, and check that its headers round-trip."""
        found = read(mark.headers())
        assert found == mark
        if mark.kind is RetryRecordType.CLAIM:
            self.claim = len(self.log)
        self.log.append(Entry(key, mark, value))
        return len(self.log) - 1

    def retry_state(self) -> RetryLogState:
        """Replay the retry log."""
        retry_state = RetryLogState()
        for at in range(self.log_start, len(self.log)):
            key, mark, value = self.log[at]
            retry_state.read(at, key, mark, value)
        return retry_state

    def commit(self, generation: int, position: tuple[int, str]) -> bool:
        """Commit a position. The coordinator rejects an owner that has lost the partition."""
        if generation != self.generation:
            return False
        assert position[0] >= self.committed[0], "a group never goes back"
        self.committed = position
        return True

    def rebalance(self, dead: Owner | None = None) -> None:
        """Give the partition to a new owner; the old owner is dead, or does not know yet."""
        self.generation += 1
        waiting = {each.offset for each in self.retry_state().waiting()}
        had = {each.offset for each in self.effects if each.offset < self.committed[0]}
        self.over = had - waiting - {each.offset for each in self.dead_letters}
        if self.rng.random() < 0.5:
            self.owners.clear()
        living = [each for each in self.owners[-2:] if each is not dead]
        self.owners = [*living, Owner(self, self.generation)]

    def reset(self, offset: int) -> None:
        """Stop the group, and move it to an offset. Earlier effects of the records from there on no longer count."""
        self.owners.clear()
        waiting = {record.offset for record in self.retry_state().waiting()}
        passed = set(range(self.committed[0], offset)) - waiting
        self.skipped = {skipped for skipped in self.skipped | passed if skipped < offset}
        self.effects = [effect for effect in self.effects if effect.offset < offset]
        self.committed = (offset, "")

    def run(self, rebalances: int, *, resets: bool = False) -> None:
        """Rebalance several times, then keep one owner until every record is handled."""
        for _ in range(rebalances):
            if resets and self.rng.random() < 0.5:
                self.reset(self.rng.choice((0, self.rng.randint(0, len(self.source)))))
            self.rebalance()
            for _ in range(self.rng.randint(5, 200)):
                self._step()
        self.rebalance()
        for _ in range(60_000):
            del self.owners[:-1]
            self._step()
            engine = self.owners[-1].engine
            self.commit(self.generation, engine.position(0))
            if self.committed[0] < len(self.source) or engine.waiting:
                continue
            if len(self.skipped.union(effect.offset for effect in self.effects)) == len(self.source):
                return
        raise AssertionError(f"not finished: {self.committed}, {engine.waiting} wait")

    def _step(self) -> None:
        self.now_ms += STEP_MS
        self.rng.choice(self.owners).step()
        if self.person is None and self.rng.random() < 0.02:
            self.person = Person(self)
        elif self.person is not None and self.rng.random() < 0.3:
            killed = self.rng.random() < 0.1
            if killed or next(self.person.steps, self) is self:
                self.person = None
