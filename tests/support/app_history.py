"""What the handlers of a simulated app have done."""

import asyncio
from collections import defaultdict
from typing import NamedTuple

from ottla.app.app import App
from ottla.app.handlers.errors import DeadLetter
from ottla.app.handlers.message import Message
from ottla.retries.core.policy import AfterExhaustion, Exponential, Retry
from ottla.retries.ports import NewRecord
from ottla.simulator.loop import simulate
from tests.ottla.app.harness import Process
from tests.ottla.app.workers import Workers

PARTITIONS, RECORDS = 2, 50
KEYS = (b"a", b"b", b"c", None)
LIMIT_S = 3600.0


class Fate(NamedTuple):
    """A record's number of failing calls, whether all fail until a redrive, and how many kill their process."""

    failures: int
    hopeless: bool
    deadly: int


class Effect(NamedTuple):
    """A successful handler call."""

    partition: int
    key: bytes | None
    offset: int


class History(Workers):
    """A simulation run in which each record has a random `Fate`."""

    def __init__(self, seed: int, after: AfterExhaustion) -> None:
        super().__init__(seed)
        self.retry = Retry(
            attempts=6, backoff=Exponential("100ms", "2s"), after_exhaustion=after, in_memory=2, in_memory_for="400ms"
        )
        self.fates = {(partition, offset): self._fate() for partition in range(PARTITIONS) for offset in range(RECORDS)}
        self.calls: defaultdict[tuple[int, int], int] = defaultdict(int)
        self.deaths: defaultdict[tuple[int, int], int] = defaultdict(int)
        self.effects: list[Effect] = []

    def _fate(self) -> Fate:
        kind = self.rng.random()
        failures = self.rng.randint(1, 9) if kind < 0.2 else 0
        return Fate(failures, kind > 0.97, self.rng.randint(1, 3) if 0.5 < kind < 0.52 else 0)

    def listen(self, app: App, process: Process) -> None:

        @app.listen("orders", retry=self.retry, concurrency=self.rng.choice((1, 4)))
        async def handle(message: Message) -> None:
            await self._handle(process, message)

    async def _handle(self, process: Process, message: Message) -> None:
        where = message.partition, message.offset
        await asyncio.sleep(self.rng.random() * 0.05)
        await process.alive()
        fate = self.fates[where]
        if where not in self.fixed:
            self.deaths[where] += 1
            if self.deaths[where] <= fate.deadly:
                process.kill()
                await process.alive()
            self.calls[where] += 1
            if fate.hopeless:
                raise DeadLetter("wrong for good")
            if self.calls[where] <= fate.failures:
                raise ConnectionError("away")
        self.effects.append(Effect(message.partition, message.key, message.offset))

    async def play(self) -> None:
        """Inject faults for a while, then run without faults until all work is done."""
        for partition in range(PARTITIONS):
            log = self.harness.partition("orders", partition)
            for _ in range(RECORDS):
                log.append(NewRecord(self.rng.choice(KEYS), b"", ()), 0)
        await self.begin()
        for _ in range(self.rng.randint(0, 8)):
            await asyncio.sleep(self.rng.random() * 3)
            await self.harm()
        await self._calm()
        await self.end()

    async def _calm(self) -> None:
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + LIMIT_S
        while len({(each.partition, each.offset) for each in self.effects}) < len(self.fates):
            assert loop.time() < ends_s, f"missing: {self.missing()}"
            if all(process.dead for process, _ in self.processes):
                await self.begin()
            await asyncio.sleep(5)
            await self.redrive(killed=False)
        for process, app in self.processes:
            if not process.dead:
                await self.stop(process, app)

    def missing(self) -> list[tuple[int, int]]:
        """Records without an effect."""
        return sorted(set(self.fates) - {(each.partition, each.offset) for each in self.effects})

    def check(self) -> None:
        """Check the order per key. A redriven dead letter may come late, unless its key waits for it."""
        waits = self.retry.after_exhaustion is not AfterExhaustion.SKIP
        firsts: dict[tuple[int, int], int] = {}
        for place, effect in enumerate(self.effects):
            firsts.setdefault((effect.partition, effect.offset), place)
        for partition in range(PARTITIONS):
            by_key: dict[bytes, int] = {}
            for record in self.harness.partition("orders", partition).records:
                where = partition, record.offset
                if record.key is not None and (waits or where not in self.fixed):
                    assert firsts[where] > by_key.get(record.key, -1), f"record {where} overtook its key {record.key!r}"
                    by_key[record.key] = firsts[where]


def play_and_check(history, seed):
    """Run a history in virtual time. A failure names the seed."""
    try:
        simulate(history.play())
        history.check()
    except AssertionError as error:
        raise AssertionError(f"seed {seed}: {error}") from error
