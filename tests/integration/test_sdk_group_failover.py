"""The coordinator is killed under load: no committed position moves back, nobody else's partition is read (G1, G2)."""

import asyncio
import signal
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from ottla import Admin, Consumer, TopicPartition
from ottla.client.errors import ClientError
from ottla.local.cluster import LocalCluster
from tests.integration.groups_lab import Member, places, quick_cluster, send, until
from tests.integration.load import full_isr

pytestmark = pytest.mark.level("nightly")
PARTITIONS = 4
KILLS = 3
BACK = {"kill": "start", "pause": "resume"}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Three nodes whose groups rebalance without delay."""
    yield from quick_cluster(tmp_path / "cluster")


class Watch:
    """Polls the committed offsets, and records any that move back."""

    def __init__(self, admin: Admin, group: str, topic: str) -> None:
        self._admin = admin
        self._group = group
        self._where = [TopicPartition(topic, each) for each in range(PARTITIONS)]
        self.seen = dict.fromkeys(self._where, -1)
        self.back: list[tuple[TopicPartition, int, int]] = []

    @property
    def total(self) -> int:
        """The number of committed records."""
        return sum(max(each, 0) for each in self.seen.values())

    def has(self, records: int) -> bool:
        """Whether at least this many records are committed."""
        return self.total >= records

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            try:
                found = await self._admin.group_offsets(self._group, self._where)
            except ClientError:
                continue
            for where, position in found.items():
                offset = -1 if position is None else position.offset
                if offset < self.seen[where]:
                    self.back.append((where, self.seen[where], offset))
                self.seen[where] = offset
            await asyncio.sleep(0.02)


@pytest.mark.parametrize("how", ["kill", "pause"])
async def test_a_coordinator_that_dies_under_load_takes_no_commit_back(cluster: LocalCluster, how: str) -> None:
    topic = group = "load"
    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topic(
            topic, partitions=PARTITIONS, replication_factor=3, configs={"min.insync.replicas": "2"}
        )
        members = [Member(cluster.bootstrap, group, [topic], auto_commit_interval_ms=50) for _ in range(2)]
        watch = Watch(admin, group, topic)
        async with members[0].running(), members[1].running(), asyncio.TaskGroup() as tasks:
            await until(lambda: all(len(each.partitions) == 2 for each in members), "both")
            watching = tasks.create_task(watch.run())
            sent = 0
            for _ in range(KILLS):
                victim = await admin.coordinator(group)
                sending = tasks.create_task(send(cluster, topic, range(400), PARTITIONS))
                await until(partial(watch.has, sent + 1), "commits move")
                await asyncio.to_thread(getattr(cluster, how), victim)
                await sending
                sent += 400
                await until(partial(watch.has, sent), "all is read")
                getattr(cluster, BACK[how])(victim)
                await cluster.wait_serving([victim])
                await full_isr(admin, topic)
                await full_isr(admin, "__consumer_offsets")
            watching.cancel()
        assert watch.back == []
        assert watch.total == sent
        read = set(places(members[0].read)) | set(places(members[1].read))
        assert len(read) == sent
        assert not {each for member in members for each in member.refused}


SESSION_MS = 3_000
GROUPS_SESSION_S = 45
READER = f"""
import asyncio, sys
from ottla import Consumer
async def main():
    async with Consumer(sys.argv[1], group_id=sys.argv[2], session_timeout_ms={SESSION_MS}) as consumer:
        await consumer.subscribe([sys.argv[2]])
        while True:
            await consumer.poll(0.2)
            print(len(consumer.assignment), flush=True)
asyncio.run(main())
"""


async def test_a_member_that_falls_silent_with_its_coordinator_is_replaced_after_its_own_session(
    cluster: LocalCluster,
) -> None:
    """The next coordinator never hears from the member; the group's own session timeout is fifteen times as long."""

    topic = group = "silent"
    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topic(topic, partitions=2, replication_factor=3)
        member = Member(cluster.bootstrap, group, [topic])
        victim = await asyncio.to_thread(
            subprocess.Popen,
            [sys.executable, "-c", READER, cluster.bootstrap, group],
            stdout=subprocess.PIPE,
            text=True,
        )
        assert victim.stdout is not None
        try:
            async with member.running():
                await until(lambda: len(member.partitions) == 1, "both have one")
                while await asyncio.to_thread(victim.stdout.readline) != "1\n":
                    assert victim.poll() is None
                coordinator = await admin.coordinator(group)
                victim.send_signal(signal.SIGSTOP)
                await asyncio.to_thread(cluster.kill, coordinator)
                loop = asyncio.get_running_loop()
                silent_s = loop.time()
                await until(lambda: len(member.partitions) == 2, "the other is replaced")
                assert loop.time() - silent_s < GROUPS_SESSION_S
        finally:
            victim.kill()
            victim.wait()
            victim.stdout.close()


async def test_a_member_that_dies_after_a_failover_is_replaced_long_before_its_session_ends(
    cluster: LocalCluster,
) -> None:
    """The member has opened its call to the new coordinator, which notices when that call breaks."""

    topic = group = "dies-later"
    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topic(topic, partitions=2, replication_factor=3)
        member = Member(cluster.bootstrap, group, [topic])
        async with member.running(), Consumer(cluster.bootstrap, group_id=group, session_timeout_ms=300_000) as victim:
            await victim.subscribe([topic])
            while len(victim.assignment) != 1 or len(member.partitions) != 1:
                await victim.poll(0.1)
            link = victim._group.membership._link
            before = link._watch
            await asyncio.to_thread(cluster.kill, await admin.coordinator(group))
            await until(lambda: link._watch not in (None, before), "it has found the next")
            # The coordinator answers this call after it has received the open one, which came first.
            await victim.committed([(topic, 0)])
            # Act like a killed process: close all connections without leaving the group.
            await victim._background.stop()
            await victim._view.close()
            await until(lambda: len(member.partitions) == 2, "the other is replaced")
