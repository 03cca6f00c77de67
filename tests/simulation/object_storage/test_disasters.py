"""Random series of disasters: lost objects, a moved store, wrong clocks, unclean elections and a loss of the quorum.

The model knows which acknowledged records a disaster may take. All others must stay readable, and be in the backup.
"""

import asyncio
from contextlib import suppress

import pytest

from ottla.cluster.object_storage.keys import ObjectName
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_log import NO_REMOTE_LOG
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.simulator.cluster import until
from ottla.simulator.invariants.backups import BackupInvariants
from tests.simulation.brokers import TOPIC
from tests.simulation.lost_metadata.operator import LostMetadata
from tests.simulation.object_storage.backed_up import (
    COMPACTED,
    LIMIT_S,
    SMALL_SEGMENTS,
    TIERED,
    BackedUpCluster,
    backed_up_cluster,
)
from tests.simulation.topic_cluster import EXPIRE_AFTER_A_WEEK
from tests.support.seeds import seeds

DAY_MS = 86_400_000
KEYS = 7


class Disasters:
    """Runs the disasters on a topic with the replicas 1 and 2."""

    def __init__(self, cluster: BackedUpCluster, configs: dict[str, str]) -> None:
        self.cluster = cluster
        self.rng = cluster.stream("disasters")
        self.configs = configs
        self.expected: dict[int, tuple[str, str]] = {}
        """Key and value by offset."""
        self.may_be_lost: set[int] = set()
        """The offsets of a tiered topic whose objects were damaged after their upload."""
        self.only_uploaded: set[int] = set()
        """The offsets that a leader may have lacked at its election."""
        self.written = self.safe_end = 0
        self.uploaded = NO_REMOTE_LOG

    async def write(self) -> None:
        for _ in range(self.rng.randrange(1, 25)):
            self.written += 1
            record = str(self.written % KEYS), str(self.written)
            offset = await self.cluster.write(record[1], key=record[0])
            assert offset not in self.expected, f"offset {offset} is used again"
            self.expected[offset] = record
        await asyncio.sleep(self.rng.choice((0, 0, 1, 3)))

    async def back_up(self) -> None:
        with suppress(OttlaError):
            await self.cluster.broker.object_storage.create_restore_point(5)

    async def lose_objects(self) -> None:
        keys = [key for key in self.cluster.objects() if key.startswith(self.url)]
        for key in self.rng.sample(keys, min(len(keys), self.rng.choice((1, 2, 100)))):
            self.cluster.stores.damage(key)
            name = ObjectName.parse(key)
            assert name is not None
            if self.configs is TIERED:
                self.may_be_lost.update(range(name.base_offset, name.end_offset))

    async def damage_uploads(self) -> None:
        self.cluster.stores.damage_rate = self.rng.choice((0, 0.1, 0.5))

    @property
    def url(self) -> str:
        return self.cluster.broker.image.cluster_config["remote.storage.url"]

    async def move_store(self) -> None:
        stores, old = self.cluster.stores, self.url
        new = f"s3://moved{self.rng.getrandbits(30)}"
        await self.cluster.configure({"remote.storage.url": new}, None)
        # Uploads that are on their way still go to the old store.
        await asyncio.sleep(0.1)
        for key in [key for key in stores.objects if key.startswith(old)]:
            stores.objects.setdefault(key.replace(old, new), stores.objects.pop(key))
        stores.originals = {key.replace(old, new): data for key, data in stores.originals.items()}
        stores.never_intact = {key.replace(old, new) for key in stores.never_intact}

    async def set_clocks(self) -> None:
        """Run all nodes with a clock that is behind, or ahead by less than the retention."""
        for off_ms in (self.rng.choice((-30, 3)) * DAY_MS, 0):
            for node in self.cluster.nodes:
                node.clock_off_ms = off_ms
            if off_ms:
                await self.cluster.restart_all()
                await self.write()
                await self.back_up()
        await asyncio.sleep(3)

    async def elect_uncleanly(self) -> None:
        cluster = self.cluster
        leader = cluster.leader(TOPIC).node_id
        await self._fall_behind_and_lose(behind=[3 - leader], lost=[leader])
        await cluster.start(3 - leader)
        await self._note_new_leader(uses_uploaded_offsets_again=False)
        await cluster.start(leader)

    async def recover_quorum(self) -> None:
        survivor = self.rng.choice((1, 2, 3))
        others = [node_id for node_id in (1, 2, 3) if node_id != survivor]
        await self._fall_behind_and_lose(behind=[survivor], lost=others)
        operator = LostMetadata(self.cluster)
        await operator.recover(survivor)
        await operator.join(*others)
        await self._note_new_leader(uses_uploaded_offsets_again=True)

    async def _fall_behind_and_lose(self, behind: list[int], lost: list[int]) -> None:
        await self.cluster.kill(*behind)
        self.safe_end = max(self.expected, default=-1) + 1
        await self.write()
        if self.rng.random() < 0.7:
            await self.back_up()
        self.uploaded = self.cluster.replica().remote
        await self.cluster.kill(*lost)

    async def _note_new_leader(self, *, uses_uploaded_offsets_again: bool) -> None:
        self.written += 1
        record = str(self.written % KEYS), str(self.written)
        offset = await self.cluster.write(record[1], key=record[0])
        assert offset >= self.safe_end, "records that every replica had are lost"
        if offset < self.uploaded.end_offset:
            assert uses_uploaded_offsets_again
            names = (ObjectName.parse(key) for key in self.cluster.stores.originals)
            was_lost = any(name and name.end_offset > offset for name in names)
            assert self.configs is not TIERED or was_lost, "an uploaded offset is used again"
        self.expected = {earlier: kept for earlier, kept in self.expected.items() if earlier < offset} | {
            offset: record
        }
        self.may_be_lost = {earlier for earlier in self.may_be_lost if earlier < offset}
        self.only_uploaded.update(range(self.safe_end, offset))

    async def settle(self) -> set[int]:
        """Act as an operator until the newest restore point is intact. Returns the offsets that were given up."""
        cluster, accepted = self.cluster, set[int]()
        cluster.stores.damage_rate = 0
        async with asyncio.timeout(10 * LIMIT_S):
            while True:
                point = await cluster.back_up()
                damage = await cluster.problems_of(point, self.url)
                status = await cluster.broker.object_storage.status()
                assert not damage or await cluster.problems() or status.restore_point_ms != point.time_ms
                if not status.sources and not await cluster.problems() and not damage:
                    return accepted
                await asyncio.sleep(20)
                if "accept-loss" in "".join(await cluster.problems()):
                    accepted.update(offset for offsets in await cluster.accept_losses() for offset in offsets or ())

    def check(self, records: dict[int, str], accepted: set[int]) -> None:
        kept = {offset: record for offset, record in self.expected.items() if offset not in accepted}
        assert records.items() <= {offset: value for offset, (_, value) in self.expected.items()}.items()
        if self.configs is COMPACTED:
            latest = {key: offset for offset, (key, _) in self.expected.items()}
            kept = {offset: kept[offset] for offset in latest.values() if offset in kept}
        assert records.keys() >= kept.keys()


@pytest.mark.parametrize("seed", [*seeds(24), 1063, 1081, 2287])
@pytest.mark.virtual_time
async def test_a_backup_loses_nothing_that_a_disk_had_and_says_what_it_has_lost(seed: int) -> None:
    configs = (SMALL_SEGMENTS, TIERED, COMPACTED)[seed % 3]
    async with backed_up_cluster(3, seed=seed) as cluster:
        await cluster.configure(EXPIRE_AFTER_A_WEEK, topic=None)
        invariants = BackupInvariants(cluster)
        disasters = Disasters(cluster, configs)
        unclean = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
        await cluster.change(
            CreateTopics(topics=(NewTopic(name=TOPIC, assignments=((1, 2),), configs=configs | unclean),))
        )

        async def watch() -> None:
            while True:
                invariants.check_backups()
                await asyncio.sleep(0.02)

        async with asyncio.TaskGroup() as tasks:
            watching = tasks.create_task(watch())
            faults = [disasters.lose_objects, disasters.damage_uploads, disasters.move_store, disasters.set_clocks]
            steps = disasters.rng.choices([*faults, disasters.elect_uncleanly, disasters.back_up], k=6)
            for step in [*steps, *[disasters.recover_quorum] * (seed % 2), disasters.lose_objects]:
                await disasters.write()
                await until(lambda: len(cluster.replica().leader().isr) == 2, LIMIT_S, "both replicas")
                await disasters.write()
                await step()
            accepted = await disasters.settle()
            watching.cancel()
        assert accepted <= disasters.may_be_lost | (disasters.only_uploaded if cluster.stores.originals else set())
        disasters.check(await cluster.read(), accepted)
        await cluster.restore(disasters.url, topic=TOPIC, new_name="copy")
        disasters.check(await cluster.read("copy"), accepted)
