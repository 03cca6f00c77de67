"""Whatever operators and producers do, a record is handled, waits, is a dead letter, or was dropped on request."""

import asyncio
import logging
from collections import defaultdict

import pytest

from ottla.app.app import App
from ottla.app.handlers.message import Message
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.dead_letters.pending_retries import PendingRetries, PendingRetry
from ottla.retries import log_cleaner, topic_names
from ottla.retries.core.finished_offsets import is_reset
from ottla.retries.core.policy import AfterExhaustion
from ottla.retries.ports import NewRecord
from ottla.simulator.loop import simulate
from tests.ottla.app.harness import EXPIRES_S, Process
from tests.support.app_history import KEYS, LIMIT_S, PARTITIONS, RECORDS, History, play_and_check
from tests.support.hostile_headers import NAMES, VALUES
from tests.support.seeds import seeds

Position = tuple[int, int]
"""A partition and an offset."""
PAYMENT, REFUND = b"payment", b"refund"
HISTORIES, PARTS = 120, 12


class OperatedHistory(History):
    """Workers fail, while an operator resets the group, gives records up, and removes the handler of refunds."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, tuple(AfterExhaustion)[seed % len(AfterExhaustion)])
        self.has_refunds = True
        self.skipped: set[Position] = set()
        """Records that the group was reset past."""
        self.filtered: set[Position] = set()
        self.waited: set[Position] = set()
        """Records that waited for a retry when their handler was removed."""
        self.changed_headers: list[Message] = []

    def listen(self, app: App, process: Process) -> None:
        async def handle(message: Message) -> None:
            if message.headers != tuple(self.harness.partition("orders", message.partition).records[message.offset][4]):
                self.changed_headers.append(message)
            await self._handle(process, message)

        def is_refund(message: Message, has_handler: bool = self.has_refunds) -> bool:
            if not has_handler:
                self.filtered.add((message.partition, message.offset))
            return has_handler

        app.listen("orders", retry=self.retry, filter=lambda message: message.value == PAYMENT)(handle)
        app.listen("orders", retry=self.retry, filter=is_refund)(handle)

    async def play(self) -> None:
        for partition in range(PARTITIONS):
            for _ in range(RECORDS):
                headers = [(self.rng.choice(NAMES), self.rng.choice(VALUES)) for _ in range(self.rng.randint(0, 3))]
                record = NewRecord(self.rng.choice(KEYS), self.rng.choice((PAYMENT, PAYMENT, REFUND)), headers)
                self.harness.partition("orders", partition).append(record, 0)
        await self.begin()
        for _ in range(self.rng.randint(2, 10)):
            await asyncio.sleep(0.5 + self.rng.random() * 3)
            await self.rng.choice((self.harm, self.harm, self._reset, self._give_up, self._change_handlers))()
        await self._stop_all()
        self.has_refunds = True
        await self._calm()
        await self.end()

    async def _stop_all(self) -> None:
        while self.processes:
            process, app = self.processes.pop()
            if not process.dead and self.rng.random() < 0.5:
                process.kill()
            elif not process.dead:
                await self.stop(process, app)
        await asyncio.sleep(2 * EXPIRES_S)

    def _retries(self) -> PendingRetries:
        topics = {"orders": PARTITIONS, topic_names.retry_log("billing", "orders"): PARTITIONS}
        return PendingRetries(Process(self.harness), "billing", topics)

    async def _waiting(self) -> list[PendingRetry]:
        return await self._retries().find()

    async def _reset(self) -> None:
        """Move each partition forward or back, or delete the group."""
        await self._stop_all()
        is_deleted = self.rng.random() < 0.3
        waiting = {(retry.topic_partition.partition, retry.offset) for retry in await self._waiting()}
        for partition in range(PARTITIONS):
            where, offset = TopicPartition("orders", partition), 0 if is_deleted else self.rng.randint(0, RECORDS)
            before = self.harness.committed.pop(where, OffsetAndMetadata(0)).offset
            if not is_deleted:
                self.harness.committed[where] = OffsetAndMetadata(offset)
            replayed = {(partition, number) for number in range(offset, RECORDS)}
            self.skipped |= {(partition, number) for number in range(before, offset)} - waiting
            for dropped in (self.skipped, self.filtered, self.waited):
                dropped.difference_update(replayed)
            self.effects = [effect for effect in self.effects if (effect.partition, effect.offset) not in replayed]
        await self.begin()

    async def _give_up(self) -> None:
        waiting = await self._waiting()
        await self._retries().give_up(self.rng.sample(waiting, min(len(waiting), 2)))

    async def _change_handlers(self) -> None:
        await self._stop_all()
        self.has_refunds = not self.has_refunds
        self.waited |= {
            (retry.topic_partition.partition, retry.offset)
            for retry in await self._waiting()
            if retry.tries.calls and not self._will_be_replayed(retry)
        }
        await self.begin()

    def _will_be_replayed(self, retry: PendingRetry) -> bool:
        """Return whether a reset that no worker has seen yet makes this a new record, which a filter may drop."""
        committed = self.harness.committed.get(retry.topic_partition, OffsetAndMetadata(0))
        return is_reset(committed.offset, committed.metadata) and retry.offset >= committed.offset

    async def _calm(self) -> None:
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + LIMIT_S
        while missing := set(self.missing()) - self.skipped - (self.filtered - self.waited):
            assert loop.time() < ends_s, f"missing: {sorted(missing)}"
            if all(process.dead for process, _ in self.processes):
                await self.begin()
            await asyncio.sleep(5)
            await self.redrive(killed=False)

    def check(self) -> None:
        """Check the headers, and the order of each key since its last reset, except for redriven records."""
        assert not self.changed_headers
        offsets = defaultdict[object, list[int]](list)
        for partition, key, offset in dict.fromkeys(self.effects):
            if key is not None and (partition, offset) not in self.fixed | self.filtered:
                offsets[partition, key].append(offset)
        assert all(handled == sorted(handled) for handled in offsets.values()), f"not in order: {dict(offsets)}"


@pytest.mark.level("ci")
@pytest.mark.parametrize("part", range(PARTS))
def test_no_record_is_lost(part: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr(log_cleaner, "CLEAN_MIN", 20)
    caplog.set_level(logging.CRITICAL, "ottla")
    for seed in seeds(HISTORIES)[part::PARTS]:
        play_and_check(OperatedHistory(seed), seed)


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(202701040101, id="a handler is removed before any worker has seen a reset"),
        pytest.param(202701050113, id="a record is given up after it has closed its key"),
    ],
)
def test_a_rare_history(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_cleaner, "CLEAN_MIN", 20)
    history = OperatedHistory(seed)
    simulate(history.play())
    history.check()
