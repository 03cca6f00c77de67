"""A purge finishes the jobs that were counted, wherever they wait, and no others."""

import asyncio
from unittest.mock import Mock

import msgspec
import pytest

import ottla
from ottla import Admin
from ottla.client.errors import BrokerError
from ottla.cluster.messaging.consumers.node_log_reader import NodeLogReader
from ottla.cluster.messaging.control.purge_plan import PurgePlan
from ottla.cluster.security.authorization.authorizer import AuthorizationError
from ottla.dead_letters.dead_letters import DeadLetters
from ottla.kraft.metadata.acls import ResourceKind
from ottla.simulator.cluster import until
from ottla.v1 import groups_pb2
from ottla.v1 import messaging_pb2 as pb
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.messages.queues import GROUP, Queue, jobs, next_records, operated_queue
from tests.simulation.messages.test_deleted_jobs import recreate
from tests.simulation.messages.test_leases import CHANGES, LONG_MS, change_coordinator, coordinator, until_idle
from tests.support.callers import ANYBODY

pytestmark = [pytest.mark.virtual_time, pytest.mark.usefixtures("without_threads")]

HOUR_MS = 3_600_000


def counts(figures: groups_pb2.QueueFigures) -> tuple[int, int, int]:
    assert figures.HasField("ready")
    return figures.ready, figures.in_progress, figures.retries


async def purge(admin: Admin, topic: str | None = None) -> tuple[int, int, int]:
    plan = await admin.plan_purge(GROUP, topic)
    await admin.purge_group(GROUP, plan)
    return counts(plan.figures)


async def left(admin: Admin) -> tuple[int, int, int]:
    await asyncio.sleep(2)
    return counts((await admin.describe_queue(GROUP)).figures)


async def redrive(queue: Queue, number: int) -> None:
    async with DeadLetters(GROUP, bootstrap=connect_clients(queue.cluster), will_write=True) as letters:
        assert await letters.redrive([number]) == 1


async def test_waiting_jobs_and_retries_are_finished_and_newer_jobs_and_other_groups_are_not() -> None:
    async with operated_queue() as (queue, admin):
        await queue.publish("retry", "behind the retry", key="a")
        await queue.nack(await queue.pull(), HOUR_MS)
        await queue.publish("ready", "also ready")
        plan = await admin.plan_purge(GROUP)
        assert counts(plan.figures) == (3, 0, 1)
        await queue.publish("newer", key="a")
        await admin.purge_group(GROUP, plan)
        assert await left(admin) == (1, 0, 0)
        assert await queue.work() == ["newer"]
        await queue.publish("newest")
        await admin.purge_group(GROUP, plan)
        assert await queue.work() == ["newest"]
        assert jobs(await queue.pull(group="other")) == ["retry", "ready", "also ready", "newest"]


@pytest.mark.parametrize("change", ["none", *CHANGES])
async def test_a_job_in_progress_keeps_its_key_and_is_not_retried(change: str) -> None:
    async with operated_queue("acked", "nacked", "postponed", "rejected") as (queue, admin):
        await queue.publish("expires", "behind", key="k")
        acked, nacked, postponed, rejected, _ = await queue.pull(ack_deadline_ms=20_000)
        assert await purge(admin) == (1, 5, 0)
        await queue.publish("newer", key="k")
        await change_coordinator(queue, change)
        await queue.ack([acked])
        await queue.nack([nacked])
        await queue.nack([postponed], postpone=True)
        await queue.nack([rejected], reject=True)
        assert not await queue.pull(max_wait_ms=5000)
        assert await queue.work(max_wait_ms=30_000) == ["newer"]
        assert await left(admin) == (0, 0, 0)
        assert jobs(await queue.dead_letters()) == ["rejected"]


async def test_a_backlog_is_skipped_unread_while_the_group_is_paused(monkeypatch: pytest.MonkeyPatch) -> None:
    read, advance = [], NodeLogReader.advance

    async def counted_advance(reader: NodeLogReader) -> object:
        read.extend(records := await advance(reader))
        return records

    monkeypatch.setattr(NodeLogReader, "advance", counted_advance)
    async with operated_queue() as (queue, admin):
        await queue.pull(max_wait_ms=1)
        await admin.pause_group(GROUP)
        for _ in range(20):
            await queue.publish(*["x" * 100] * 500)
        assert await purge(admin) == (10_000, 0, 0)
        assert await left(admin) == (0, 0, 0)
        assert len(read) < 2000


async def test_due_retries_that_wait_for_a_worker_are_finished_in_a_pause() -> None:
    async with operated_queue(*map(str, range(700))) as (queue, admin):
        await queue.nack(await queue.pull(max_records=700), 6000)
        await asyncio.sleep(7)
        await queue.ack(await queue.pull(max_records=1))
        await admin.pause_group(GROUP)
        assert await purge(admin) == (699, 0, 0)
        assert await left(admin) == (0, 0, 0)
        await admin.resume_group(GROUP)
        await queue.publish("newer")
        assert await queue.work() == ["newer"]


async def test_a_group_without_workers_is_emptied_and_a_reset_ends_the_purge() -> None:
    async with operated_queue("retry", "ready") as (queue, admin):
        await queue.nack(await queue.pull(max_records=1), HOUR_MS)
        await until_idle(queue)
        assert await purge(admin) == (1, 0, 1)
        assert await left(admin) == (0, 0, 0)
        assert not (await admin.describe_group(GROUP)).members
        await admin.alter_group_offsets(GROUP, {(TOPIC, 0): 0})
        assert await queue.work() == ["retry", "ready"]
        assert not queue.broker().image.group_controls


async def test_a_refused_reset_leaves_the_purge() -> None:
    async with operated_queue("running", "ready") as (queue, admin):
        running = await queue.pull(max_records=1, ack_deadline_ms=LONG_MS)
        await purge(admin)
        with pytest.raises(BrokerError):
            await admin.alter_group_offsets(GROUP, {(TOPIC, 0): 0})
        await queue.nack(running)
        assert not await queue.pull()


async def test_the_next_owner_finishes_what_a_crash_has_left() -> None:
    async with operated_queue("running", "ready") as (queue, admin):
        await queue.pull(max_records=1, ack_deadline_ms=LONG_MS)
        await purge(admin)
        await queue.cluster.node(coordinator(queue).node_id).kill()
        await asyncio.sleep(10)
        await queue.publish("newer")
        assert await queue.work() == ["newer"]


@pytest.mark.parametrize("change", ["none", "stop"])
async def test_a_redrive_before_the_count_is_purged_and_a_later_one_runs(change: str) -> None:
    async with operated_queue("earlier", "later") as (queue, admin):
        await queue.nack(await queue.pull(), reject=True)
        await asyncio.sleep(1)
        await redrive(queue, 0)
        plan = await admin.plan_purge(GROUP)
        await redrive(queue, 1)
        await change_coordinator(queue, change)
        await admin.purge_group(GROUP, plan)
        (later,) = await queue.pull()
        await queue.nack([later])
        assert await queue.work() == ["later"]


async def test_one_topic_is_purged_under_a_stream_and_another_is_not() -> None:
    async with operated_queue("running", "purged") as (queue, admin):
        await admin.create_topic("other", partitions=1)
        others = Queue(queue.cluster)
        others.topic = "other"
        await others.publish("other running", "other waiting")
        async with queue.stream(max_outstanding_records=1) as line, others.stream(max_outstanding_records=1) as other:
            held = [(await next_records(each))[0] for each in (line, other)]
            assert await purge(admin, TOPIC) == (1, 1, 0)
            await asyncio.sleep(1)
            await queue.publish("newer")
            line.say(pb.ConsumeRequest(nack=[pb.Nack(ack_id=held[0].ack_id, delay_ms=1)]))
            other.say(pb.ConsumeRequest(ack=[held[1].ack_id]))
            assert [jobs(await next_records(each)) for each in (line, other)] == [["newer"], ["other waiting"]]
        with pytest.raises(BrokerError, match="no jobs in a topic 'third'"):
            await admin.plan_purge(GROUP, "third")


async def test_handlers_finish_purged_jobs_without_running_them(caplog: pytest.LogCaptureFixture) -> None:
    began: list[str] = []
    release = asyncio.Event()
    async with operated_queue("retry", "running", *map(str, range(3000))) as (queue, admin):
        app = ottla.App(GROUP, bootstrap=connect_clients(queue.cluster))

        @app.listen(TOPIC, concurrency=1)
        async def handle(job: str) -> None:
            began.append(job)
            if job == "retry":
                raise ottla.RetryLater("1h")
            await release.wait()
            if job == "running":
                raise ValueError(job)

        async with app:
            await asyncio.sleep(10)
            assert await purge(admin) == (3000, 1, 1)
            await queue.publish("newer")
            await asyncio.sleep(4)
            release.set()
            await until(lambda: "newer" in began, 5, "the newer job")
            await asyncio.sleep(10)
            assert (began, await left(admin)) == (["retry", "running", "newer"], (0, 0, 0))
        assert "is not retried, because it was purged" in caplog.text
        assert not await queue.dead_letters()


async def test_a_mark_covers_no_job_of_a_new_topic_with_the_same_name() -> None:
    async with operated_queue("running", "ready") as (queue, admin):
        await queue.pull(max_records=1)
        plan = await admin.plan_purge(GROUP)
        await admin.purge_group(GROUP, plan)
        await recreate(queue)
        await queue.publish("new")
        with pytest.raises(BrokerError, match="make a new one"):
            await admin.purge_group(GROUP, plan)
        assert await queue.work() == ["new"]


async def test_a_plan_reaches_neither_another_group_nor_the_future() -> None:
    async with operated_queue("running") as (queue, admin):
        await queue.pull()
        planned = await admin.plan_purge(GROUP)
        with pytest.raises(BrokerError, match="made for another group"):
            await admin.purge_group("other", planned)
        with pytest.raises(BrokerError, match="this is no plan"):
            await admin.purge_group(GROUP, groups_pb2.PlanPurgeResponse())
        plan = msgspec.msgpack.decode(planned.plan, type=PurgePlan)
        edited = msgspec.structs.replace(plan, sources=tuple(end._replace(offset=1000) for end in plan.sources))
        await admin.purge_group(GROUP, groups_pb2.PlanPurgeResponse(plan=edited.encode()))
        await queue.publish("newer")
        assert await queue.work() == ["newer"]


async def test_a_reset_ends_the_purge_while_the_last_member_is_leaving() -> None:
    async with operated_queue("done", "purged") as (queue, admin):
        await queue.ack(await queue.pull(max_records=1))
        await purge(admin)
        assert await left(admin) == (0, 0, 0)
        broker = coordinator(queue)
        group = broker.coordinators.shard(GROUP).require_loaded().groups.consumer.groups[GROUP]
        broker.messaging.pull_service._groups[GROUP].hand_over()
        for _ in range(100_000):
            await asyncio.sleep(0.00001)
            if not group.current.members:
                break
        assert group.committed.members
        assert not group.current.members
        to_start = OffsetCommitRequestTopic(name=TOPIC, partitions=(OffsetCommitRequestPartition(),))
        response = await broker.groups.commit(ANYBODY, OffsetCommitRequest(group_id=GROUP, topics=(to_start,)))
        assert not response.topics[0].partitions[0].error_code
        assert await queue.work() == ["done", "purged"]


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_plan_is_refused_once_the_group_has_gone_back_before_its_count(is_deleted: bool) -> None:
    async with operated_queue("dead", "counted") as (queue, admin):
        # A dead letter keeps the retry log, whose deletion would outdate the plan, too.
        await queue.nack(await queue.pull(max_records=1), reject=True)
        await until_idle(queue)
        plan = await admin.plan_purge(GROUP)
        assert counts(plan.figures) == (1, 0, 0)
        if is_deleted:
            await admin.delete_group(GROUP)
        await admin.alter_group_offsets(GROUP, {(TOPIC, 0): 0})
        with pytest.raises(BrokerError, match="was reset or deleted since this plan"):
            await admin.purge_group(GROUP, plan)
        assert await queue.work() == ["dead", "counted"]


async def test_a_plan_cannot_pass_a_topic_off_as_a_retry_log() -> None:
    async with operated_queue("running", "ready") as (queue, admin):
        await queue.pull(max_records=1)
        plan = msgspec.msgpack.decode((await admin.plan_purge(GROUP)).plan, type=PurgePlan)
        edited = msgspec.structs.replace(plan, sources=(), starts=(), retry_logs=plan.sources)
        with pytest.raises(BrokerError, match="this is no plan"):
            await admin.purge_group(GROUP, groups_pb2.PlanPurgeResponse(plan=edited.encode()))
        assert not coordinator(queue).image.group_controls


async def test_a_plan_tells_nothing_about_a_topic_that_its_caller_may_not_describe() -> None:
    async with operated_queue("job") as (queue, _):
        await queue.pull()
        broker = queue.cluster.brokers()[0]
        denial = AuthorizationError(ResourceKind.TOPIC, "may not DESCRIBE")
        broker.group_controls._authorizer = Mock(allows=Mock(return_value=False), authorize=Mock(side_effect=denial))
        for topic in ("", TOPIC, "unread"):
            with pytest.raises(AuthorizationError) as refused:
                await broker.group_controls.plan_purge(ANYBODY, GROUP, topic, 5)
            assert repr(TOPIC) not in str(refused.value)
