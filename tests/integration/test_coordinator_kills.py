"""The coordinator of groups is killed again and again under real clients that read and commit (G1, G2, G3)."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from kafka.errors import KafkaError

from ottla import Admin
from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.clients.workload import WorkloadClients
from ottla.chaos.history import CommitOp, History, RunStarted, SendOp
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario, Guarantees, Workload
from ottla.chaos.targets.hooks import local_target
from ottla.client.errors import ClientError
from ottla.local.cluster import LocalCluster
from tests.integration.groups_lab import KafkaPythonMember, quick_cluster, until
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

TOPIC = "read"
# Members rejoin, so that partitions change their owners. The offset client finds commits that a coordinator has lost.
WORKLOAD = Workload(
    rate=60, producers=("kafka",), consumers=(), groups=(("kafka", "kafka"),), rejoin_every=5, kafka_offset_clients=1
)
SCENARIO = ChaosScenario(workload=WORKLOAD, guarantees=Guarantees(recovery_seconds=LIMIT_S))


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Three nodes, of which one coordinates all groups."""
    yield from quick_cluster(tmp_path / "cluster", {"offsets.topic.num.partitions": "1"})


async def more_commits(recorder: HistoryRecorder) -> None:
    start = len(recorder.events)
    await until(
        lambda: sum(isinstance(event, CommitOp) and event.status == "ok" for event in recorder.events[start:]) >= 2,
        "commits of the group",
    )


async def coordinator(admin: Admin) -> int:
    async with asyncio.timeout(LIMIT_S):
        while True:
            with suppress(ClientError):
                return await admin.coordinator("python")
            await asyncio.sleep(0.05)


async def kill_coordinators(cluster: LocalCluster, times: int) -> None:
    recorder = HistoryRecorder()
    recorder.record(RunStarted(0, SCENARIO, "three processes", (1, 2, 3)))
    clients = WorkloadClients(WORKLOAD, local_target(cluster.folder), TOPIC, 0, recorder)
    async with Admin(cluster.bootstrap) as admin, asyncio.TaskGroup() as tasks:
        await admin.create_topic(TOPIC, partitions=WORKLOAD.partitions, replication_factor=3)
        await clients.start_clients(tasks, LIMIT_S)
        # kafka-python raises if it is given a coordinator that is no longer in its metadata.
        async with KafkaPythonMember(cluster, "python", TOPIC, KafkaError).running() as python:
            await until(lambda: bool(python.read), "the first record for kafka-python")
            for _ in range(times):
                await more_commits(recorder)
                victim = await coordinator(admin)
                await asyncio.to_thread(cluster.kill, victim)
                await more_commits(recorder)
                cluster.start(victim)
                await cluster.wait_serving([victim])
            await clients.finish_clients(LIMIT_S)
            history = History(recorder.events)
            acknowledged = {(send.partition, send.offset) for send in history.of_type(SendOp) if send.offset >= 0}
            await until(lambda: acknowledged <= set(python.read), "all records for kafka-python")
    verdict = judge_history(history)
    assert verdict.result == "pass", verdict.explanation
    assert [verdict.checks[name] for name in ("lost-commit", "overlapping-owners", "nonlinearizable")] == [0, 0, 0]


@pytest.mark.level("ci")
def test_nothing_committed_is_lost_when_coordinators_are_killed(cluster: LocalCluster) -> None:
    asyncio.run(kill_coordinators(cluster, 3))


@pytest.mark.timeout(1800)
def test_nothing_committed_is_lost_when_fifty_coordinators_are_killed(cluster: LocalCluster) -> None:
    asyncio.run(kill_coordinators(cluster, 50))
