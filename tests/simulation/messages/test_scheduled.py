"""Scheduled records on whole brokers: names, cancellations, the list, cron, and records that come to be refused."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime
from itertools import batched, pairwise
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from ottla.client.admin import Admin
from ottla.client.cluster_check import check_cluster
from ottla.client.errors import BrokerError, ClientError
from ottla.client.topic_copy import TopicCopy
from ottla.cluster.console.routes import NoParameters
from ottla.cluster.console.views.overview_views import OverviewViews
from ottla.cluster.coordination.errors import CoordinatorLoadInProgressError
from ottla.cluster.listeners.grpc.handlers.messaging.scheduled import GrpcScheduled
from ottla.cluster.messaging.delays import delay_leader
from ottla.cluster.messaging.delays.receipts import request_receipt_key
from ottla.cluster.messaging.delays.records import DelayKey, DelayRecord, DelayTarget, Receipt
from ottla.cluster.messaging.delays.requests import ApplyChange
from ottla.cluster.messaging.delays.schedule_leader import ScheduleLeader
from ottla.cluster.messaging.delays.stored_batches import locked, read_batch
from ottla.cluster.messaging.publishing.publish_service import PublishService
from ottla.cluster.security.caller import THIS_BROKER
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.acls import Operation, ResourceKind
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from ottla.records.key_partition import partition_for_key
from ottla.retries.core.expiry import expires_at_ms
from ottla.simulator.cluster import SimCluster, until
from ottla.storage.producers.request_ids import KEPT_MS
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record
from tests.cluster.security.authorization.secured import allow, deny
from tests.simulation.brokers import TOPIC, connect_clients, create_topic
from tests.simulation.console_sources import console_sources
from tests.simulation.messages.delays import committed, create_delays_topic, publish_once
from tests.support.callers import ANYBODY
from tests.support.listeners import publish_handler
from tests.support.refusals import raises_code

pytestmark = pytest.mark.virtual_time
NOTHING, CANCELLED = pb.SCHEDULED_OUTCOME_NOTHING_WAITS, pb.SCHEDULED_OUTCOME_CANCELLED
TOO_LATE, UNCHANGED = pb.SCHEDULED_OUTCOME_TOO_LATE, pb.SCHEDULED_OUTCOME_UNCHANGED
EVERY_TEN_SECONDS = "*/10 * * * * *"


class Schedules:
    def __init__(self, cluster: SimCluster) -> None:
        self.cluster = cluster
        self.bootstrap = connect_clients(cluster)
        self.admin = Admin(self.bootstrap)

    @property
    def handler(self) -> GrpcScheduled:
        broker = self.cluster.brokers()[0]
        return GrpcScheduled(broker.messaging.schedules, publish_handler(broker))

    @property
    def values(self) -> list[str]:
        return [entry.value for entry in committed(self.cluster)]

    @property
    def machine(self):
        return self.shard.machine

    @property
    def shard(self):
        (shard,) = (
            each for broker in self.cluster.brokers() for each in broker.messaging.delay_leader.runtime.served()
        )
        return shard

    async def publish(self, *pairs: tuple[str, str], delay_ms: int, request_id: str = "") -> None:
        records = [Record(key_text=key, value_text=value) if key else Record(value_text=value) for key, value in pairs]
        request = pb.PublishRequest(topic=TOPIC, records=records, delay_ms=delay_ms, request_id=request_id)
        await publish_once(self.cluster.brokers()[0], request)

    async def listed(self, **options) -> list[pb.ScheduledRecord]:
        records, token = [], ""
        while True:
            page = await self.admin.list_scheduled(TOPIC, page_token=token, **options)
            assert len(page.records) <= options.get("page_size", 100)
            records += page.records
            if not (token := page.next_page_token):
                return records

    async def fail_over(self) -> None:
        leader = self.cluster.brokers()[0].image.partition(DELAYS_TOPIC, 0).leader
        await self.cluster.kill(leader)
        await self.admin.count_scheduled()
        await self.cluster.start(leader)

    async def until_values(self, *values: str) -> None:
        await until(lambda: self.values == list(values), 30, f"the values {values}")

    async def until_nothing_waits(self) -> None:
        async with asyncio.timeout(200):
            while await self.admin.count_scheduled():  # noqa: ASYNC110
                await asyncio.sleep(1)


@asynccontextmanager
async def schedules(*, one_coordinator: bool = True, partitions: int = 1, **settings) -> AsyncIterator[Schedules]:
    cluster = SimCluster(7, **settings)
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), partitions, min_isr=2)
    if one_coordinator:
        await create_delays_topic(cluster)
    async with (made := Schedules(cluster)).admin:
        yield made
    await cluster.stop()


async def test_a_name_is_replaced_cancelled_or_delivered() -> None:
    async with schedules(one_coordinator=False) as s:
        assert await s.listed() == []
        first = await s.admin.schedule(TOPIC, "debounce", b"first", delay=5)
        second = await s.admin.schedule(TOPIC, "debounce", b"second", delay=5)
        await s.admin.schedule(TOPIC, "order", b"unpaid", delay=4)
        assert (first.previous, second.previous) == (NOTHING, CANCELLED)
        assert [(each.name, each.record.value) for each in await s.listed()] == [
            ("order", b"unpaid"),
            ("debounce", b"second"),
        ]
        assert (await s.admin.cancel_scheduled(TOPIC, id_=first.id)).outcome == NOTHING
        assert (await s.admin.cancel_scheduled(TOPIC, "order")).outcome == CANCELLED
        await s.until_nothing_waits()
        assert s.values == ["second"]
        assert (await s.admin.cancel_scheduled(TOPIC, "debounce")).outcome == NOTHING


async def test_concurrent_versions_of_a_name_leave_one() -> None:
    async with schedules() as s:
        answers = await asyncio.gather(*(s.admin.schedule(TOPIC, "n", b"%d" % n, delay=30) for n in range(20)))
        assert sorted(answer.previous for answer in answers) == [NOTHING] + 19 * [CANCELLED]
        await s.until_nothing_waits()
        assert len(s.values) == 1


async def test_a_version_on_its_way_appears_and_leaves_its_successor(monkeypatch: pytest.MonkeyPatch) -> None:
    is_sending, may_send, publish = asyncio.Event(), asyncio.Event(), PublishService.publish

    async def slowly(*arguments):
        is_sending.set()
        await may_send.wait()
        return await publish(*arguments)

    monkeypatch.setattr(PublishService, "publish", slowly)
    async with schedules() as s:
        await s.admin.schedule(TOPIC, "n", b"first", delay=1)
        await is_sending.wait()
        assert (await s.admin.cancel_scheduled(TOPIC, "n")).outcome == TOO_LATE
        assert (await s.admin.schedule(TOPIC, "n", b"second", delay=20)).previous == TOO_LATE
        may_send.set()
        await s.until_values("first")
        await s.until_values("first", "second")


async def test_a_coordinator_whose_disk_fails_sends_nothing_that_its_followers_have_cancelled() -> None:
    async with schedules() as s:
        await s.admin.schedule(TOPIC, "n", b"unwanted", delay=1)
        partition = s.shard.partition
        s.cluster.node(partition.leader().node_id).disk.sync_seconds = 0.3, 0.3
        await asyncio.sleep(0.9)
        async with asyncio.TaskGroup() as tasks:
            cancelling = tasks.create_task(s.admin.cancel_scheduled(TOPIC, "n"))
            await asyncio.sleep(0.15)
            assert partition.has_waiters
            partition.went_offline(OSError("the sync has failed"))
        assert cancelling.result().outcome == CANCELLED
        await asyncio.sleep(5)
        assert s.values == []


async def test_repeats_change_nothing_after_a_failover_and_receipts_expire() -> None:
    async with schedules() as s:
        record = Record(value_text="cancelled")
        schedule = pb.ScheduleRequest(topic=TOPIC, name="n", record=record, delay_ms=100_000, request_id="a")
        cancel = pb.CancelScheduledRequest(topic=TOPIC, name="n", request_id="b")
        answers = await s.handler.schedule(ANYBODY, schedule, 5), await s.handler.cancel(ANYBODY, cancel, 5)
        await s.publish(("k", "published"), delay_ms=100_000, request_id="c")
        await s.admin.cancel_scheduled(TOPIC, id_=(await s.listed())[0].id)
        await s.admin.schedule(TOPIC, "n", b"later", delay=200)
        await s.fail_over()
        assert (await s.handler.schedule(ANYBODY, schedule, 5), await s.handler.cancel(ANYBODY, cancel, 5)) == answers
        await s.publish(("k", "published"), delay_ms=100_000, request_id="c")
        assert [each.record.value for each in await s.listed()] == [b"later"]
        schedule.record.value_text = "other"
        with pytest.raises(OttlaError, match="give each request its own id"):
            await s.handler.schedule(ANYBODY, schedule, 5)
        await asyncio.sleep(KEPT_MS / 1000 - 20)
        assert len(s.machine.receipts) == 5
        await until(lambda: not s.machine.receipts, 40, "no receipts")
        # Its commit follows that of the tombstones.
        await s.admin.cancel_scheduled(TOPIC, "n")
        await s.fail_over()
        assert (len(s.machine.receipts), s.values) == (1, ["later"])


async def test_the_repeat_of_a_delivered_request_cannot_be_cancelled() -> None:
    async with schedules() as s:
        await s.publish(("k", "once"), delay_ms=5000, request_id="a")
        await s.until_nothing_waits()
        await s.publish(("k", "once"), delay_ms=5000, request_id="a")
        assert (await s.listed(), s.values) == ([], ["once"])


async def test_one_record_of_a_request_is_cancelled_and_the_others_keep_their_ids_and_order() -> None:
    async with schedules() as s:
        request = pb.PublishRequest(topic=TOPIC)
        request.deliver_at.FromMilliseconds(s.cluster.wall_ms() + 100_000)
        for values in ("abc", "d"):
            del request.records[:]
            request.records.extend(Record(key_text="k", value_text=value) for value in values)
            await publish_once(s.cluster.brokers()[0], request)
        a, b, c, d = await s.listed()
        assert (await s.admin.cancel_scheduled(TOPIC, id_=b.id)).cancelled == 1
        assert (await s.admin.cancel_scheduled(TOPIC, id_=b.id)).outcome == NOTHING
        await s.fail_over()
        assert await s.listed() == [a, c, d]
        assert [count.records for count in await s.admin.count_scheduled([TOPIC, "unknown"])] == [3]
        await s.until_nothing_waits()
        assert s.values == ["a", "c", "d"]


async def test_pages_have_every_record_once_and_all_can_be_cancelled() -> None:
    async with schedules(one_coordinator=False, partitions=3) as s:
        await asyncio.gather(
            *(s.admin.schedule(TOPIC, f"n{n}", b"", key=b"k%d" % (n % 7), delay=500 + n) for n in range(60))
        )
        await s.publish(*((f"k{n % 7}", "") for n in range(700)), delay_ms=530_000)
        await s.admin.schedule(TOPIC, "cron", b"", cron="0 0 1 1 *")
        for size in (37, 500):
            records = await s.listed(page_size=size)
            assert len({each.id for each in records}) == len(records) == 761
            assert all(a.deliver_at.ToMilliseconds() <= b.deliver_at.ToMilliseconds() for a, b in pairwise(records))
        assert await s.listed(key=b"k3", page_size=30) == [each for each in records if each.record.key == b"k3"]
        assert [each.name for each in await s.listed(name="n5")] == ["n5"]
        answer = await s.admin.cancel_scheduled(TOPIC, all_=True)
        assert (answer.outcome, answer.cancelled, await s.listed()) == (CANCELLED, 761, [])


async def test_large_records_make_short_pages() -> None:
    async with schedules() as s:
        await s.admin.alter_topic_configs(TOPIC, set_={"max.message.bytes": "3000000"})
        for number, size in enumerate((600_000, 600_000, 2_000_000, 600_000)):
            await s.admin.schedule(TOPIC, f"n{number}", bytes(size), delay=100 + number)
        assert len((await s.admin.list_scheduled(TOPIC)).records) == 2
        assert [each.HasField("record") for each in await s.listed()] == [True, True, False, True]


async def test_more_batches_than_a_step_cancels_are_all_cancelled() -> None:
    async with schedules() as s:
        await asyncio.gather(*(s.publish((f"k{n}", ""), delay_ms=500_000) for n in range(2100)))
        assert [each.record.key for each in await s.listed(key=b"k2099")] == [b"k2099"]
        assert (await s.admin.cancel_scheduled(TOPIC, all_=True)).cancelled == 2100
        assert not s.machine.waiting


async def test_each_run_appears_once_and_one_makes_up_for_an_outage() -> None:
    async with schedules() as s:
        first = await s.admin.schedule(TOPIC, "tick", b"run", cron=EVERY_TEN_SECONDS, ttl=60)
        await s.until_values("run")
        again = await s.admin.schedule(TOPIC, "tick", b"run", cron=EVERY_TEN_SECONDS, ttl=60)
        assert (again.previous, again.id) == (UNCHANGED, first.id)
        await s.fail_over()
        await s.until_values(*3 * ["run"])
        await s.cluster.cut_power(*s.cluster.ids)
        await asyncio.sleep(3600)
        s.cluster.start_all()
        await until(lambda: s.cluster.is_whole() and len(s.values) == 6, 60, "three more runs")
        times_ms = [entry.timestamp_ms for entry in committed(s.cluster)]
        assert times_ms[0] == first.deliver_at.ToMilliseconds()
        assert [(b - a) // 1000 for a, b in pairwise(times_ms)] == [10, 10, 3600, 10, 10]
        (waiting,) = await s.listed()
        headers = [(each.key, each.value) for each in waiting.record.headers]
        assert (len(headers), expires_at_ms(headers)) == (1, waiting.deliver_at.ToMilliseconds() + 60_000)
        await s.admin.cancel_scheduled(TOPIC, id_=first.id)
        await s.until_nothing_waits()


async def test_a_changed_schedule_drops_no_run_that_is_due(monkeypatch: pytest.MonkeyPatch) -> None:
    async with schedules() as s:
        with monkeypatch.context() as patch:
            patch.setattr("ottla.cluster.messaging.delays.partition_delivery.PartitionDelivery._try_to_send", _never)
            await s.admin.schedule(TOPIC, "tick", b"old", cron=EVERY_TEN_SECONDS)
            await asyncio.sleep(11)
            assert (await s.admin.schedule(TOPIC, "tick", b"new", cron="0 0 1 1 *")).previous == TOO_LATE
            assert (await s.admin.schedule(TOPIC, "tick", b"newer", cron="0 0 1 1 *")).previous == CANCELLED
        await asyncio.sleep(60)
        assert (s.values, [each.record.value for each in await s.listed()]) == (["old"], [b"newer"])


async def _never(_delivery) -> bool:
    return False


async def test_a_schedule_follows_its_time_zone() -> None:
    async with schedules() as s:
        answer = await s.admin.schedule(TOPIC, "n", b"", cron="30 6 * * *", time_zone="Asia/Kolkata")
        assert f"{answer.deliver_at.ToDatetime(UTC).astimezone(ZoneInfo('Asia/Kolkata')):%H:%M}" == "06:30"


async def test_a_refused_record_holds_back_only_its_key_until_its_topic_takes_it() -> None:
    async with schedules() as s:
        await s.publish(("a", "a1"), ("b", 5000 * "x"), ("b", "b2"), ("c", "c1"), delay_ms=5000)
        await s.publish(("b", "b3"), delay_ms=6000)
        await s.publish(("a", "a2"), delay_ms=7000)
        await s.admin.alter_topic_configs(TOPIC, set_={"max.message.bytes": "1000"})
        await s.until_values("a1", "c1", "a2")
        for _ in range(2):
            await until(lambda: sum(topic.held for topic in s.machine.topics.values()) == 3, 30, "three held records")
            reasons = [each.held_because for each in await s.listed()]
            assert "max.message.bytes" in reasons[0]
            assert reasons[1:] == 2 * ["an earlier record of its key is held back"]
            (problem,) = (await check_cluster(s.bootstrap, wait_s=20)).problems
            assert f"3 scheduled records are held back from {TOPIC}" in problem
            await s.fail_over()
        await s.admin.alter_topic_configs(TOPIC, unset=["max.message.bytes"])
        await s.until_values("a1", "c1", "a2", 5000 * "x", "b2", "b3")
        await s.until_nothing_waits()


@pytest.mark.usefixtures("without_threads")
async def test_the_overview_is_not_healthy_while_records_are_held_back() -> None:
    settings = {"authorizer_class_name": "standard", "super_users": "User:ANONYMOUS"}
    async with schedules(**settings) as s, AsyncExitStack() as stack:
        coordinator = s.cluster.brokers()[0].image.partition(DELAYS_TOPIC, 0).leader
        broker = next(broker for broker in s.cluster.brokers() if broker.node_id != coordinator)
        views = OverviewViews(await stack.enter_async_context(console_sources(s.cluster, broker)))
        right = allow(Operation.DESCRIBE, ResourceKind.CLUSTER, "kafka-cluster", "User:ada")
        await broker.acls.create_acls(THIS_BROKER, [right], 5.0)

        async def shown(caller=ANYBODY) -> tuple[str, list[tuple[str, str]]]:
            await asyncio.sleep(10)
            overview = await views.show_overview(caller, NoParameters())
            return overview.health.level, [(problem.text, problem.page) for problem in overview.problems]

        await s.publish(("a", 5000 * "x"), ("a", "behind"), delay_ms=15_000)
        await s.publish(("b", "not due"), delay_ms=3_600_000)
        assert await shown() == ("ok", [])
        await s.admin.alter_topic_configs(TOPIC, set_={"max.message.bytes": "1000"})
        problem = f"2 scheduled records are held back from {TOPIC}.", f"/topics/{TOPIC}/scheduled"
        assert await shown() == ("warning", [problem])
        assert await shown(ANYBODY._replace(principal="User:ada")) == ("ok", []), "she may not describe the topic"
        await s.admin.alter_topic_configs(TOPIC, unset=["max.message.bytes"])
        await s.until_values(5000 * "x", "behind")
        assert await shown() == ("ok", [])


async def test_a_refused_record_can_be_cancelled_also_after_a_failover() -> None:
    async with schedules() as s:
        await s.publish(("", "without a key"), delay_ms=3000)
        await s.admin.alter_topic_configs(TOPIC, set_={"cleanup.policy": "compact"})
        await asyncio.sleep(4)
        await s.fail_over()
        await until(lambda: any(topic.held for topic in s.machine.topics.values()), 30, "a held record")
        assert (await s.admin.cancel_scheduled(TOPIC, id_=(await s.listed())[0].id)).outcome == CANCELLED
        await s.admin.alter_topic_configs(TOPIC, unset=["cleanup.policy"])
        await asyncio.sleep(20)
        assert s.values == []


async def test_the_owner_s_right_is_checked_at_each_run() -> None:
    settings = {"authorizer_class_name": "standard", "super_users": "User:ANONYMOUS"}
    async with schedules(**settings) as s:
        acls, owner = s.cluster.brokers()[0].acls, ANYBODY._replace(principal="User:ada")
        await acls.create_acls(THIS_BROKER, [allow(Operation.WRITE, ResourceKind.TOPIC, TOPIC, "User:*")], 5.0)
        request = pb.ScheduleRequest(topic=TOPIC, name="n", record=Record(value_text="run"), cron=EVERY_TEN_SECONDS)
        await s.handler.schedule(owner, request, 5)
        await s.until_values("run")
        await acls.create_acls(THIS_BROKER, [deny(Operation.WRITE, ResourceKind.TOPIC, TOPIC, "User:ada")], 5.0)
        await asyncio.sleep(60)
        (held,) = await s.listed()
        assert ("User:ada" in held.held_because, s.values) == (True, ["run"])
        await s.admin.schedule(TOPIC, "n", b"by another owner", cron=EVERY_TEN_SECONDS)
        await s.until_values("run", "by another owner")


async def test_changes_are_audited_unless_they_concern_single_timers() -> None:
    async with schedules() as s:
        events = []
        for broker in s.cluster.brokers():
            broker.messaging.schedules.on_audit_event.add(events.append)
        for name, options in (("timer", {"delay": 500}), ("cron", {"cron": "0 0 1 1 *"})):
            for _ in range(2):
                await s.admin.schedule(TOPIC, name, b"", **options)
            await s.admin.cancel_scheduled(TOPIC, name)
        await s.admin.cancel_scheduled(TOPIC, all_=True)
        assert [(each.event, each.detail) for each in events] == [
            ("schedule_set", "cron: 0 0 1 1 * UTC"),
            ("scheduled_cancelled", "cron"),
            ("scheduled_cancelled", "all: 0 records"),
        ]


async def test_a_key_of_a_schedule_follows_added_partitions_and_a_deleted_topic_ends_it() -> None:
    async with schedules() as s:
        await s.admin.schedule(TOPIC, "n", b"run", key=b"a", cron=EVERY_TEN_SECONDS)
        await s.admin.create_partitions(TOPIC, 7, move_keys=True)
        await s.until_values("run", "run")
        assert {entry.partition for entry in committed(s.cluster)} == {partition_for_key(b"a", 7)} != {0}
        await s.admin.delete_topic(TOPIC)
        await until(lambda: not s.machine.waiting, 30, "no schedule")


async def test_a_copy_is_refused_while_records_wait() -> None:
    async with schedules() as s:
        await s.publish(("k", "later"), delay_ms=500_000)
        with pytest.raises(ClientError, match=r"1 scheduled record waits .* --leave-scheduled"):
            await TopicCopy(s.bootstrap, TOPIC, "copy", print, print).run(None)
        assert "copy" not in {topic.name for topic in await s.admin.topics()}
        assert (await TopicCopy(s.bootstrap, TOPIC, "copy", print, print).run(None, leave_scheduled=True)).records == 0


async def test_below_level_9_records_are_listed_and_kept_but_not_changed() -> None:
    async with schedules(initial_metadata_level=8) as s:
        await s.publish(("k", 5000 * "x"), ("l", "small"), delay_ms=3000)
        await s.admin.alter_topic_configs(TOPIC, set_={"max.message.bytes": "1000"})
        for call in (s.admin.schedule(TOPIC, "n", b""), s.admin.cancel_scheduled(TOPIC, all_=True)):
            with pytest.raises(BrokerError, match="needs metadata level 9"):
                await call
        await asyncio.sleep(10)
        assert [bool(each.held_because) for each in await s.listed()] == [True, True]
        await s.admin.update_metadata_level(9)
        await s.until_values("small")


async def test_a_full_node_still_replaces_and_cancels(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(delay_leader, "WAITING_MAX", 1)
    monkeypatch.setattr(delay_leader, "RECEIPTS_MAX", 3)
    async with schedules() as s:
        for _ in range(2):
            await s.admin.schedule(TOPIC, "n", b"", delay=500)
        with raises_code(ErrorCode.RECORD_LIST_TOO_LARGE):
            await s.admin.schedule(TOPIC, "other", b"", delay=500)
        assert (await s.admin.cancel_scheduled(TOPIC, "n")).outcome == CANCELLED
        with pytest.raises(OttlaError, match="send it later"):
            await s.admin.schedule(TOPIC, "n", b"", delay=500)


async def test_invalid_requests_name_their_mistake() -> None:
    async with schedules() as s:
        for call, message in (
            (s.admin.schedule(TOPIC, "", b""), "the name has 0 characters"),
            (s.admin.schedule(TOPIC, 256 * "n", b""), "the name has 256 characters"),
            (s.admin.schedule("unknown", "n", b""), "there is no topic"),
            (s.admin.schedule(DELAYS_TOPIC, "n", b""), "holds delayed records"),
            (s.admin.schedule(TOPIC, "n", b"", cron="61 * * * *"), "Bad minute"),
            (s.admin.schedule(TOPIC, "n", b"", cron="* * * * *", time_zone="../x"), "no time zone"),
            (s.admin.schedule(TOPIC, "n", b"", cron="* * * * *", delay=1), "omit deliver_at"),
            (s.admin.schedule(TOPIC, "n", b"", time_zone="UTC"), "applies only to cron"),
            (s.admin.schedule(TOPIC, "n", b"", deliver_at=datetime(2999, 1, 1, tzinfo=UTC)), "366 days"),
            (s.admin.schedule(TOPIC, "n", bytes(2 << 20)), "max.message.bytes"),
            (s.admin.cancel_scheduled(TOPIC), "exactly one of"),
            (s.admin.cancel_scheduled(TOPIC, "n", all_=True), "exactly one of"),
            (s.admin.cancel_scheduled(TOPIC, id_="7"), "no id of a scheduled record"),
            (s.admin.list_scheduled(TOPIC, page_token="ä"), "page_token is invalid"),
            (s.admin.list_scheduled(TOPIC, page_size=501), "page_size is 501"),
        ):
            with pytest.raises(BrokerError, match=message):
                await call
        assert (await s.admin.cancel_scheduled(TOPIC, id_=f"99-0-{16 * 'f'}-0")).outcome == NOTHING


async def test_a_cancelled_request_stays_cancelled_when_it_is_repeated_after_its_time() -> None:
    async with schedules() as s:
        request = pb.PublishRequest(topic=TOPIC, records=[Record(value_text="cancelled")], request_id="a")
        request.deliver_at.FromMilliseconds(s.cluster.wall_ms() + 10_000)
        await publish_once(s.cluster.brokers()[0], request)
        await s.admin.cancel_scheduled(TOPIC, all_=True)
        await asyncio.sleep(15)
        await publish_once(s.cluster.brokers()[0], request)
        request.request_id, request.records[0].value_text = "b", "new"
        assert (await publish_once(s.cluster.brokers()[0], request)).records[0].offset == 0


async def test_the_batches_of_one_request_do_not_replace_each_other_when_their_keys_move() -> None:
    async with schedules(partitions=2) as s:
        await s.publish(*((f"k{n}", f"v{n}") for n in range(200)), delay_ms=10_000)
        await s.admin.create_partitions(TOPIC, 3, move_keys=True)
        await s.until_nothing_waits()
        assert sorted(s.values) == sorted(f"v{n}" for n in range(200))


@pytest.mark.parametrize("early_ms", [1, 3, 6, 10])
async def test_a_cancellation_while_keys_move_leaves_the_other_records(early_ms: int) -> None:
    stays, moves = (next(key for key in "abcdef" if partition_for_key(key.encode(), 2) == n) for n in (0, 1))
    async with schedules() as s:
        await s.publish((stays, "stays"), (moves, "moves"), delay_ms=10_000)
        await s.admin.create_partitions(TOPIC, 2, move_keys=True)
        _, moving = await s.listed()
        await asyncio.sleep((moving.deliver_at.ToMilliseconds() - s.cluster.wall_ms() - early_ms) / 1000)
        answer = await s.admin.cancel_scheduled(TOPIC, id_=moving.id)
        await s.until_nothing_waits()
        assert s.values == (["stays"] if answer.outcome == CANCELLED else ["stays", "moves"])


async def test_a_schedule_outlives_an_outage_in_which_its_timestamp_becomes_too_old() -> None:
    async with schedules() as s:
        await s.admin.alter_topic_configs(TOPIC, set_={"message.timestamp.before.max.ms": "600000"})
        await s.admin.schedule(TOPIC, "tick", b"run", cron=EVERY_TEN_SECONDS)
        await s.cluster.cut_power(*s.cluster.ids)
        await asyncio.sleep(3600)
        s.cluster.start_all()
        await until(lambda: s.cluster.is_whole() and len(s.values) == 2, 60, "two runs")


async def test_held_records_keep_their_ids_and_can_be_cancelled_after_a_split_and_a_failover() -> None:
    async with schedules() as s:
        await s.publish(("a", "a1"), ("b", 5000 * "x"), ("b", "b2"), ("b", "b3"), delay_ms=5000)
        _, *held = [each.id for each in await s.listed()]
        await s.admin.alter_topic_configs(TOPIC, set_={"max.message.bytes": "1000"})
        await s.until_values("a1")
        await s.fail_over()
        await until(lambda: sum(topic.held for topic in s.machine.topics.values()) == 3, 30, "three held records")
        assert [each.id for each in await s.listed()] == held
        for record_id in (held[1], held[0]):
            assert (await s.admin.cancel_scheduled(TOPIC, id_=record_id)).outcome == CANCELLED
        await s.until_values("a1", "b3")


async def test_a_coordinator_that_has_not_seen_level_9_forgets_no_cancellation(monkeypatch: pytest.MonkeyPatch) -> None:
    async with schedules() as s:
        await s.publish(("a", "kept"), ("b", "cancelled"), ("c", "kept, too"), delay_ms=100_000)
        _, second, third = await s.listed()
        await s.admin.cancel_scheduled(TOPIC, id_=second.id)
        monkeypatch.setattr(delay_leader.DelayLeader, "format_version", 1)
        with pytest.raises(OttlaError, match="has not yet seen metadata level 9"):
            await s.handler.cancel(ANYBODY, pb.CancelScheduledRequest(topic=TOPIC, id=third.id), 1)
        await s.until_nothing_waits()
        assert s.values == ["kept", "kept, too"]


async def test_the_records_of_a_deleted_topic_give_up_their_room() -> None:
    async with schedules() as s:
        await s.admin.create_topic("other")
        for topic in (TOPIC, "other"):
            await s.admin.schedule(topic, "n", b"", delay="300d")
        await s.admin.delete_topic("other")
        await until(lambda: len(s.machine.waiting) == 1, 70, "one record")
        assert len(await s.listed()) == 1


async def test_a_cluster_whose_scheduled_records_cannot_be_counted_is_not_called_healthy(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def still_loading(*_arguments):
        raise CoordinatorLoadInProgressError("this node is still reading its log")

    async with schedules() as s:
        assert not (await check_cluster(s.bootstrap, wait_s=20)).problems
        monkeypatch.setattr(ScheduleLeader, "handle_rpc", still_loading)
        (problem,) = (await check_cluster(s.bootstrap)).problems
        assert "scheduled records" in problem


@pytest.mark.level("nightly")
async def test_a_node_at_its_real_limits_refuses_more_and_recovers() -> None:
    async def fill(records: Iterable[DelayRecord]) -> None:
        """Through the coordinator's log, but a thousand at a time."""
        for portion in batched(records, 1000, strict=False):
            async with locked(s.shard, set()) as lock:
                await s.shard.call(ApplyChange(portion, lock))

    async with schedules() as s:
        await s.publish(("k", "v"), delay_ms=86_400_000)
        (first,) = s.machine.waiting.values()
        value = (await read_batch(s.shard, first, 2)).value
        names = (str(DelayKey(DelayTarget(TOPIC, 0), number)) for number in range(delay_leader.WAITING_MAX - 2))
        await fill(DelayRecord(name, replace(value, place=None)) for name in names)
        await s.admin.schedule(TOPIC, "last", b"", delay="1d")
        await s.fail_over()
        assert [count.records for count in await s.admin.count_scheduled()] == [250_000]
        for one_more in (s.admin.schedule(TOPIC, "other", b"", delay="1d"), s.publish(("k", "v"), delay_ms=1000)):
            with raises_code(ErrorCode.RECORD_LIST_TOO_LARGE):
                await one_more
        assert (await s.admin.schedule(TOPIC, "last", b"replaced", delay="1d")).previous == CANCELLED
        assert (await s.admin.cancel_scheduled(TOPIC, all_=True)).cancelled == 250_000

        missing = range(delay_leader.RECEIPTS_MAX - len(s.machine.receipts) - 1)
        await fill(DelayRecord(request_receipt_key("cancel", number), Receipt()) for number in missing)
        await s.admin.schedule(TOPIC, "last", b"", delay="1d")
        assert len(s.machine.receipts) == 500_000
        with pytest.raises(OttlaError, match="send it later"):
            await s.admin.schedule(TOPIC, "other", b"", delay="1d")
        await until(lambda: not s.machine.receipts, KEPT_MS / 1000 + 20, "no receipts")
        assert (await s.admin.schedule(TOPIC, "other", b"", delay="1d")).previous == NOTHING


async def test_other_records_with_the_id_of_a_cancelled_request_are_refused() -> None:
    async with schedules() as s:
        await s.publish(("k", "cancelled"), delay_ms=100_000, request_id="order-4711")
        await s.admin.cancel_scheduled(TOPIC, all_=True)
        await s.fail_over()
        with pytest.raises(OttlaError, match="give each request its own id"):
            await s.publish(("k", "other"), delay_ms=100_000, request_id="order-4711")


async def test_the_repeat_of_a_request_that_was_delivered_without_one_record_succeeds() -> None:
    async with schedules() as s:
        records = ("k", "cancelled"), ("k", "kept")
        await s.publish(*records, delay_ms=5000, request_id="a")
        await s.admin.cancel_scheduled(TOPIC, id_=(await s.listed())[0].id)
        await s.until_nothing_waits()
        await s.publish(*records, delay_ms=5000, request_id="a")
        assert (await s.listed(), s.values) == ([], ["kept"])
