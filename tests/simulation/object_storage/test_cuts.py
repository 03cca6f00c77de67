"""What happens while a restore point is cut."""

import asyncio
from typing import Any

import pytest

from ottla.cluster.object_storage.backups.consistent_cut import STEPS
from ottla.cluster.object_storage.leaders import cuts
from ottla.cluster.object_storage.leaders.cuts import HOLD_S
from ottla.cluster.object_storage.messages import BackupError
from ottla.cluster.services.offsets import OffsetQuery
from ottla.cluster.transactions.markers import MarkerWriter
from ottla.errors import OttlaError
from ottla.kraft.metadata import requests as q
from ottla.kraft.metadata.topic_names import TRANSACTIONS_TOPIC
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.delays import publish_with_retries, request
from tests.simulation.object_storage.backed_up import LIMIT_S, back_up_during, backed_up_cluster, restored
from tests.simulation.transactions.clients import RawProducer

pytestmark = pytest.mark.virtual_time

ALL_STEPS = pytest.mark.parametrize("step", range(len(STEPS)))


@pytest.mark.parametrize("step", range(1, len(STEPS)))
async def test_a_transaction_that_commits_during_a_cut_is_aborted_with_its_offsets(step: int) -> None:
    async with backed_up_cluster() as source:
        await source.create({})
        await source.commit_offset(1)
        producer = await RawProducer(source, is_v2=True).init()
        await producer.send("open")
        await source.write("plain")
        await source.commit_offset(2, producer)
        await back_up_during(source, step, lambda: producer.end(commit=True))
        await source.until_stable()
        assert await source.read() == {0: "open", 1: "plain"}
        async with restored(source) as cluster:
            assert (await cluster.read(), await cluster.offset()) == ({1: "plain"}, 1)
            assert (await RawProducer(cluster, is_v2=True).init()).id.producer_id > producer.id.producer_id


async def test_a_cut_waits_for_the_markers_of_a_committed_transaction(monkeypatch: pytest.MonkeyPatch) -> None:
    write_markers = MarkerWriter.handle_rpc

    async def late(*arguments: Any) -> Any:
        await asyncio.sleep(1.5)
        return await write_markers(*arguments)

    monkeypatch.setattr(MarkerWriter, "handle_rpc", late)
    async with backed_up_cluster() as source:
        await source.create({})
        producer = await RawProducer(source, is_v2=True).init()
        await producer.send("committed")
        await back_up_during(source, 0, lambda: producer.end(commit=True))
        async with restored(source) as cluster:
            assert await cluster.read() == {0: "committed"}


@pytest.mark.parametrize("fault", ["took more than", "changed its leader"])
async def test_a_cut_fails_if_a_transaction_could_commit_meanwhile(fault: str) -> None:
    async def commit() -> None:
        if fault == "changed its leader":
            others = tuple(node_id for node_id in source.ids if node_id != source.coordinator.node_id)
            move = q.Reassignment(topic=TRANSACTIONS_TOPIC, partition=0, replicas=others)
            await source.change(q.AlterPartitionReassignments(reassignments=(move,)))
        await producer.end(commit=True)

    async with backed_up_cluster(3) as source:
        await source.create({})
        producer = await RawProducer(source, is_v2=True).init()
        await producer.send("open")
        with pytest.raises(BackupError, match=fault):
            await back_up_during(source, 2, commit, 2 * HOLD_S)


@ALL_STEPS
async def test_a_record_that_moves_during_a_cut_is_not_skipped(step: int) -> None:
    """Each move writes the record to its next place, and then notes in the last place that it has left."""
    retry_log, dead_letters = "g.t.retry-log", "g.dead-letters"

    async def move_all() -> None:
        await source.write("failed", topic=retry_log)
        await publish_with_retries(source, "handler", request("delayed", "1", delay_ms=5000))
        await source.write("resolved", topic=retry_log)
        await source.write("redriven", topic=retry_log)
        # The owner of a retry log cleans it.
        await source.delete_before(await source.write("waiting", topic=retry_log), retry_log)
        # Both may be held until the cut ends.
        await asyncio.gather(source.write("left", topic=dead_letters), source.commit_offset(1))

    async with backed_up_cluster() as source:
        for topic in (TOPIC, retry_log, dead_letters):
            await source.create({}, topic)
        await source.commit_offset(0)
        await source.write("waiting", topic=retry_log)
        await back_up_during(source, step, move_all)
        async with restored(source) as cluster:
            retries = (await cluster.read(retry_log)).values()
            assert "waiting" in retries
            assert "failed" in retries or await cluster.offset() == 0
            assert "redriven" in retries or not await cluster.read(dead_letters)
            if "resolved" in retries:
                await until(lambda: cluster.replica().high_watermark, LIMIT_S, "the delayed record")


@ALL_STEPS
async def test_a_delayed_record_that_is_due_during_a_cut_is_delivered(step: int) -> None:
    async with backed_up_cluster() as source:
        await source.create({})
        await publish_with_retries(source, "client", request("delayed", "1", delay_ms=5000))
        await back_up_during(source, step, lambda: asyncio.sleep(6), 6)
        async with restored(source) as cluster:
            await cluster.offset_of(OffsetQuery.LATEST)
            await until(lambda: cluster.replica().high_watermark, LIMIT_S, "the delayed record")
            assert set((await cluster.read()).values()) == {"delayed"}


@ALL_STEPS
async def test_a_restore_point_with_records_for_a_new_group_has_its_first_commit(step: int) -> None:
    async def start_group() -> None:
        assert not await source.commit_offset(1)
        await source.write("for the group")

    async with backed_up_cluster() as source:
        await source.create({})
        await source.write("before the group")
        assert await source.offset() == -1
        await back_up_during(source, step, start_group)
        async with restored(source) as cluster:
            assert (await cluster.offset(), len(await cluster.read())) == ((1, 2) if step < 2 else (-1, 1))


async def test_a_cut_fails_if_the_first_group_starts_meanwhile() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        with pytest.raises(BackupError, match="__consumer_offsets has just been created"):
            await back_up_during(cluster, 2, lambda: cluster.commit_offset(0))


@pytest.mark.parametrize("step", [2, len(STEPS) - 1], ids=["in the restore point", "created after the restore"])
async def test_a_topic_that_is_created_again_during_a_cut_does_not_get_the_old_offsets(step: int) -> None:
    async def create_again() -> None:
        await source.change(q.DeleteTopics(names=(TOPIC,)))
        await source.create({})

    async with backed_up_cluster() as source:
        await source.create({})
        await source.fill(range(4))
        await source.commit_offset(4)
        await back_up_during(source, step, create_again)
        async with restored(source) as cluster:
            if step != 2:
                await cluster.create({})
            assert (await cluster.read(), await cluster.offset()) == ({}, -1)


async def test_a_topic_that_is_being_created_does_not_prevent_a_restore_point() -> None:
    async with backed_up_cluster() as cluster:
        creation = q.CreateTopics(topics=(q.NewTopic(name=TOPIC, partitions=200),))
        await back_up_during(cluster, len(STEPS) - 2, lambda: cluster.change(creation))


async def test_a_transaction_without_markers_does_not_make_the_others_wait() -> None:
    async with backed_up_cluster(3) as cluster:
        await cluster.create({"min.insync.replicas": "3"})
        producer = await RawProducer(cluster, is_v2=True, name="stuck").init()
        await producer.send("v")
        await cluster.back_up()
        await cluster.kill(cluster.replica().leader().replicas[1])
        await producer.end(commit=True)
        attempt = asyncio.ensure_future(cluster.broker.object_storage.create_restore_point(3))
        await until(lambda: attempt.done() or cluster.replica(TRANSACTIONS_TOPIC).leader().is_held, LIMIT_S, "the end")
        with pytest.raises(OttlaError):
            attempt.result()


async def test_a_slow_cut_keeps_the_records_that_are_deleted_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    async def write_and_delete() -> None:
        await cluster.delete_before(await cluster.write("v") + 1)

    monkeypatch.setattr(cuts, "PIN_MS", 0)
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        await back_up_during(cluster, 0, write_and_delete)
        await cluster.restore(topic=TOPIC, new_name="copy")
        assert (await cluster.read(), await cluster.read("copy")) == ({}, {0: "v"})


async def test_a_new_leader_without_enough_replicas_does_not_prevent_a_restore_point() -> None:
    async with backed_up_cluster(3) as source:
        await source.create({"min.insync.replicas": "3"})
        await source.write("acknowledged")
        await source.kill(source.leader(TOPIC).node_id)
        await source.back_up()
        assert source.replica().high_watermark == 0
        async with restored(source) as cluster:
            assert await cluster.read() == {0: "acknowledged"}
