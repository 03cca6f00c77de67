"""A paused group hands out nothing, and uses nothing up."""

import asyncio

import pytest

import ottla
from ottla import Admin
from ottla.client.control_check import control_warnings
from ottla.client.errors import BrokerError
from ottla.client.group_diagnosis import diagnose
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.metrics import exporter_names
from ottla.cluster.metrics.positions import STUCK_S
from ottla.cluster.security.audit.changes import change_events
from ottla.common.formats import LEVEL_9
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.records import GroupPause, PartitionEnd
from ottla.kraft.metadata.requests import MarkPurged, SetGroupPause
from ottla.simulator.cluster import until
from ottla.v1 import messaging_pb2 as pb
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.groups import SUBSCRIPTION
from tests.simulation.messages.queues import GROUP, deliveries, jobs, next_records, now_s, operated_queue
from tests.simulation.messages.test_leases import LONG_MS, change_coordinator, coordinator
from tests.simulation.messages.test_queue_figures import watched
from tests.support.callers import ANYBODY

pytestmark = [pytest.mark.virtual_time, pytest.mark.usefixtures("without_threads")]

HEARTBEAT_S = 3.5


async def test_a_pull_waits_and_returns_nothing_while_jobs_in_progress_finish() -> None:
    async with operated_queue("running", "fails", "waiting") as (queue, admin):
        running, fails = await queue.pull(max_records=2, ack_deadline_ms=LONG_MS)
        await admin.pause_group(GROUP)
        await queue.ack([running])
        await queue.nack([fails])
        began_s = now_s()
        assert not await queue.pull(max_wait_ms=20_000)
        assert now_s() - began_s == pytest.approx(20, abs=0.5)
        async with asyncio.TaskGroup() as tasks:
            waiting = tasks.create_task(queue.pull())
            await asyncio.sleep(1)
            assert (await admin.resume_group(GROUP)) is not None
            resumed_s = now_s()
        assert now_s() - resumed_s < 1
        assert deliveries(waiting.result()) == {"fails": 2, "waiting": 1}
        assert await admin.resume_group(GROUP) is None


async def test_a_stream_at_another_node_stays_open_and_continues_when_the_pause_ends_by_itself() -> None:
    async with operated_queue("first") as (queue, admin):
        other = next(broker for broker in queue.cluster.brokers() if broker is not coordinator(queue))
        async with queue.stream(other) as line:
            (first,) = await next_records(line)
            await admin.pause_group(GROUP, "45s")
            paused_s = now_s()
            await asyncio.sleep(1)
            await queue.publish("second")
            line.say(pb.ConsumeRequest(ack=[first.ack_id]))
            assert deliveries(await next_records(line)) == {"second": 1}
            assert now_s() - paused_s == pytest.approx(45, abs=1)


@pytest.mark.parametrize("change", ["stop", "move", "kill", "restart all"])
async def test_a_pause_outlasts_its_coordinator(change: str) -> None:
    async with operated_queue() as (queue, admin):
        await queue.pull(max_wait_ms=1)
        await admin.pause_group(GROUP)
        await queue.publish("job")
        cluster = queue.cluster
        if change == "kill":
            await cluster.node(coordinator(queue).node_id).kill()
        elif change == "restart all":
            for node in cluster.nodes:
                await node.kill()
            cluster.start_all()
        else:
            await change_coordinator(queue, change)
        await asyncio.sleep(20)
        assert not await queue.pull()
        await admin.resume_group(GROUP)
        assert deliveries(await queue.pull()) == {"job": 1}


@pytest.mark.parametrize("batch", [0, 10])
async def test_handlers_pause_within_a_heartbeat_also_in_a_new_process(batch: int) -> None:
    handled: list[str] = []

    def new_app() -> ottla.App:
        app = ottla.App(GROUP, bootstrap=connect_clients(queue.cluster))

        async def handle_one(job: str) -> None:
            handled.append(job)

        async def handle_many(many: list[str]) -> None:
            handled.extend(many)

        app.listen(TOPIC, batch=batch)(handle_many) if batch else app.listen(TOPIC)(handle_one)
        return app

    async with operated_queue("before") as (queue, admin):
        async with new_app():
            await until(lambda: handled == ["before"], 30, "the first job")
            await admin.pause_group(GROUP)
            await asyncio.sleep(HEARTBEAT_S)
            await queue.publish("during")
            await asyncio.sleep(10)
        async with new_app():
            await asyncio.sleep(10)
            assert handled == ["before"]
            await admin.resume_group(GROUP)
            await until(lambda: handled == ["before", "during"], HEARTBEAT_S, "the end of the pause")


async def test_all_views_name_the_pause_and_none_calls_the_group_stuck() -> None:
    async with watched() as (queue, views):
        app = ottla.App(GROUP, bootstrap=connect_clients(queue.cluster))

        @app.listen(TOPIC)
        async def handle(job: str) -> None: ...

        async with app:
            await asyncio.sleep(5)
            pause = await views.admin.pause_group(GROUP)
            await asyncio.sleep(HEARTBEAT_S)
            await queue.publish("waits")
            await asyncio.sleep(2 * STUCK_S)
            assert not await views.is_stuck()
            (sentence,) = diagnose(await views.described())
            assert sentence.startswith(f"The group was paused by {ANYBODY.principal} 63 s ago, without an end")
            shown = (await views.summary()).pause
            assert (shown.principal, shown.since_ms, shown.until_ms) == (ANYBODY.principal, pause.since_ms, None)
            families = await exporter_names.families(await queue.cluster.brokers()[0].survey.collect_facts())
            metrics = {each.name: value for each in families for labels, value, *_ in each.samples if GROUP in labels}
            assert metrics["ottla_consumergroup_paused"] == 1
            assert metrics["ottla_consumergroup_endless_pause_seconds"] == pytest.approx(64, abs=2)
            (warning,) = control_warnings(await views.admin.groups(), queue.cluster.wall_ms())
            assert f"was paused by {ANYBODY.principal}" in warning


async def test_a_member_that_would_ignore_a_control_is_named_before_and_after() -> None:
    async with watched("job") as (queue, views):
        admin: Admin = views.admin
        await queue.pull()
        plan = await admin.plan_purge(GROUP)
        await admin.pause_group(GROUP)
        async with ottla.Consumer(connect_clients(queue.cluster), group_id=GROUP) as consumer:
            await consumer.subscribe([TOPIC])
            await consumer.poll(5)
            name = consumer.member_id
            assert f"pause does not hold for 1 member ({name})" in str(diagnose(await views.described()))
            assert "does not hold for 1 member" in next(control_warnings(await admin.groups(), 0))
            await admin.resume_group(GROUP)
            for call in (
                lambda: admin.pause_group(GROUP),
                lambda: admin.plan_purge(GROUP),
                lambda: admin.purge_group(GROUP, plan),
                lambda: admin.limit_group(GROUP, max_in_progress=1),
            ):
                with pytest.raises(BrokerError, match=f"1 member would not follow that .*: stop {name} ") as refusal:
                    await call()
                assert refusal.value.code is ErrorCode.NON_EMPTY_GROUP
        assert not queue.broker().image.group_controls


async def test_a_mistyped_name_is_refused_and_a_deleted_group_loses_its_pause() -> None:
    async with operated_queue("job") as (queue, admin):
        for call in (admin.pause_group, admin.resume_group, admin.plan_purge):
            with pytest.raises(BrokerError, match="there is no group wrokers"):
                await call("wrokers")
        await admin.alter_group_offsets(GROUP, {(TOPIC, 0): 0})
        with pytest.raises(BrokerError, match="does not use Pull, Consume or handlers"):
            await admin.plan_purge(GROUP)
        with pytest.raises(BrokerError, match="at most 366 days"):
            await admin.pause_group(GROUP, "400d")
        await admin.pause_group(GROUP)
        await admin.delete_group(GROUP)
        assert jobs(await queue.pull()) == ["job"]


async def test_each_control_is_in_the_audit_log() -> None:
    events: list[tuple[str, str, str, str]] = []
    async with operated_queue("job") as (queue, admin):
        await queue.pull()
        for broker in queue.cluster.brokers():
            broker.admin.on_change.add(
                lambda *change: events.extend(
                    (each.event, each.principal, each.resource, each.detail) for each in change_events(*change)
                )
            )
        await admin.pause_group(GROUP, "1m")
        await admin.resume_group(GROUP)
        await admin.limit_group(GROUP, max_in_progress=3)
        await admin.purge_group(GROUP, await admin.plan_purge(GROUP))
    assert events == [
        (kind, ANYBODY.principal, f"group:{GROUP}", detail)
        for kind, detail in (
            ("group_paused", "for 60000 ms"),
            ("group_resumed", ""),
            ("setting_changed", "max.in.progress=3"),
            ("group_purged", TOPIC),
        )
    ]


async def test_nothing_that_an_older_node_would_ignore_works_below_level_9() -> None:
    async with operated_queue("job", metadata_level=LEVEL_9 - 1) as (queue, admin):
        records = await queue.pull(ack_deadline_ms=LONG_MS)
        for call in (
            lambda: admin.pause_group(GROUP),
            lambda: admin.plan_purge(GROUP),
            lambda: admin.limit_group(GROUP, max_deliveries_per_second=1),
            lambda: queue.nack(records, postpone=True),
        ):
            with pytest.raises(OttlaError, match="needs metadata level 9, but the cluster has 8"):
                await call()
        await admin.update_metadata_level(LEVEL_9)
        await until(lambda: all(each.image.metadata_level == LEVEL_9 for each in queue.cluster.brokers()), 5, "level 9")
        await queue.nack(records, postpone=True)
        assert deliveries(await queue.pull()) == {"job": 1}


@pytest.mark.parametrize("is_mixed", [False, True])
@pytest.mark.parametrize("client_id", ["handlers", "node-1-1"])
async def test_a_kafka_client_ignores_a_pause_whatever_its_client_id(client_id: str, is_mixed: bool) -> None:
    async with operated_queue("job") as (queue, admin):
        if is_mixed:
            await queue.pull(ack_deadline_ms=LONG_MS)
        request = JoinGroupRequest(
            group_id=GROUP,
            session_timeout_ms=30_000,
            rebalance_timeout_ms=30_000,
            protocol_type="consumer",
            protocols=(JoinGroupRequestProtocol(name="range", metadata=SUBSCRIPTION),),
        )
        client = MemberClient(client_id, "host", knows_member_id_required=False)
        joined = await coordinator(queue).groups.join(ANYBODY, request, client)
        with pytest.raises(BrokerError, match=f"1 member would not follow that .*: stop {joined.member_id}"):
            await admin.pause_group(GROUP)


async def test_of_a_group_that_has_expired_only_a_pause_that_still_holds_is_kept() -> None:
    async with operated_queue("job") as (queue, admin):
        await queue.pull()
        await admin.purge_group(GROUP, await admin.plan_purge(GROUP))
        broker = coordinator(queue)
        ends = (PartitionEnd(broker.image.topics_by_name[TOPIC].topic_id, 0, 1, 0),)
        for request in (
            MarkPurged(group="purged", ends=ends, topics=(TOPIC,)),
            SetGroupPause(group="was paused", pause=GroupPause("User:ann", 0, 1)),
            SetGroupPause(group="is paused", pause=GroupPause("User:ann", 0)),
        ):
            await broker.admin.change(ANYBODY, request, None)
        await asyncio.sleep(150)
        assert broker.image.group_controls.keys() == {GROUP, "is paused"}
