"""Handlers on real nodes that die: each key keeps its order, and nothing is lost."""

import asyncio
import random
import sys
from collections import Counter, defaultdict
from functools import partial

import pytest

from ottla import App, DeadLetter, DeadLetters, Exponential, Message, Retry
from ottla.test_cluster.cluster import Cluster
from tests.support.seeds import seeds
from tests.support.timeouts import LIMIT_S, LONG_LEASE

KEYS, RECORDS = 20, 600
QUICK = Retry(attempts=1000, backoff=Exponential("20ms", "200ms"), in_memory=2, outage_timeout="0s")


class Shop:
    """A handler that fails at random and remembers the records that it has handled."""

    def __init__(self, seed: int) -> None:
        self._rng = random.Random(seed)
        self.done: defaultdict[bytes, list[int]] = defaultdict(list)

    async def handle(self, value: str, message: Message) -> None:
        """Handle one record, or fail."""
        await asyncio.sleep(self._rng.random() * 0.005)
        if self._rng.random() < 0.2:
            raise ConnectionError("away")
        self.done[message.key or b""].append(int(value))

    def has(self, count: int) -> bool:
        """Whether at least `count` distinct records were handled."""
        return self.firsts() >= count

    def firsts(self) -> int:
        """Records that were handled, each counted once."""
        return sum(len(set(each)) for each in self.done.values())


async def through_deaths(cluster: Cluster, shop: Shop) -> None:
    """Run two workers, and kill the leader of each partition in turn."""
    topic, group = cluster.topic(partitions=3), cluster.group()
    apps = [App(group, bootstrap=cluster.grpc) for _ in range(2)]
    for app in apps:
        app.listen(topic, retry=QUICK)(shop.handle)
    records = [(f"key-{n % KEYS}", str(n // KEYS)) for n in range(RECORDS)]
    async with apps[0], apps[1]:
        await asyncio.to_thread(cluster.send, topic, records)
        for partition in range(3):
            wanted = min(shop.firsts() + 50, RECORDS)
            with cluster.kill_leader(topic, partition=partition):
                await cluster.until(partial(shop.has, wanted), timeout=LIMIT_S)
        await cluster.until(partial(shop.has, RECORDS), timeout=LIMIT_S)


@pytest.mark.level("nightly")
def test_a_leader_dies_while_keys_are_stored_for_retry(ottla_cluster: Cluster) -> None:
    for seed in seeds(2):
        shop = Shop(seed)
        asyncio.run(through_deaths(ottla_cluster, shop))
        for key, numbers in shop.done.items():
            firsts = list(dict.fromkeys(numbers))
            assert firsts == sorted(firsts), f"seed {seed}: {key!r} has lost its order: {numbers}"


DEAD_LETTERS = 10_000


@pytest.mark.level("nightly")
@pytest.mark.ottla(settings=LONG_LEASE)
def test_dead_letters_return_once_although_their_redrive_is_killed(ottla_cluster: Cluster) -> None:
    """The long lease prevents outages, after which a worker may repeat records as a second redrive would."""
    topic, group, fixed = ottla_cluster.topic(partitions=3), ottla_cluster.group(), False
    handled: Counter[bytes | None] = Counter()
    app = App(group, bootstrap=ottla_cluster.grpc)

    @app.listen(topic)
    async def handle(message: Message) -> None:
        if not fixed:
            raise DeadLetter("wrong")
        handled[message.value] += 1

    command = [sys.executable, "-m", "ottla", "dead-letters", "redrive", group, "--yes"]
    command += ["--bootstrap", ottla_cluster.grpc]

    async def work() -> None:
        nonlocal fixed
        records = [(f"key-{n % 500}", str(n)) for n in range(DEAD_LETTERS)]
        async with app, DeadLetters(group, bootstrap=ottla_cluster.grpc) as dead_letters:
            await asyncio.to_thread(ottla_cluster.send, topic, records)

            async def are_dead() -> bool:
                return len(await dead_letters.find()) == DEAD_LETTERS

            await ottla_cluster.until(are_dead, timeout=LIMIT_S)
            fixed = True
            killed = await asyncio.create_subprocess_exec(*command)
            await ottla_cluster.until(lambda: len(handled) > 0, timeout=LIMIT_S)
            killed.kill()
            await killed.wait()
            again = await asyncio.create_subprocess_exec(*command)
            assert await again.wait() == 0
            await ottla_cluster.until(lambda: len(handled) == DEAD_LETTERS, timeout=LIMIT_S)

    asyncio.run(work())
    assert set(handled.values()) == {1}
