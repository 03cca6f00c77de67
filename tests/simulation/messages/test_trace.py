"""A trace says what has happened to a key's records, and says "unknown" where the cluster does not tell."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import ottla
from ottla import Admin
from ottla.cli.trace import as_json, print_trace
from ottla.client.errors import BrokerError, ClientError
from ottla.client.key_trace import key_search, tracer
from ottla.client.security.acl_roles import CLUSTER_NAME, allowing_acls
from ottla.cluster.security.caller import ANONYMOUS
from ottla.errors import ErrorCode
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.records.key_partition import partition_for_key
from ottla.retries.core.partition_work import CALLS_MAX
from ottla.simulator.channels import CLIENT
from ottla.simulator.cluster import SimCluster
from ottla.v1 import admin_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC, connect_clients, create_topic, leader_id
from tests.simulation.groups import create_offsets_topic
from tests.simulation.messages.queues import GROUP, Queue, job_queue, next_records
from tests.simulation.messages.test_deleted_jobs import recreate
from tests.simulation.messages.test_leases import LONG_MS, change_coordinator, coordinator, until_idle
from tests.simulation.shares import clients as shares
from tests.support.callers import ANYBODY
from tests.support.small_cluster import REPLICATED

pytestmark = pytest.mark.virtual_time

KEY, HOUR_MS = "4711", 3_600_000
DECLINED = pb.FailureReason(name="CardDeclined", message="no money")
RETRY_LOG, DEAD_LETTERS = f"{GROUP}.{TOPIC}.retry-log", f"{GROUP}.dead-letters"


@pytest.fixture(autouse=True)
def _without_threads(monkeypatch):
    async def call(function, *arguments):
        return function(*arguments)

    monkeypatch.setattr(asyncio, "to_thread", call)


@asynccontextmanager
async def orders(*published):
    async with job_queue() as queue, Admin(connect_clients(queue.cluster)) as admin:
        if published:
            await queue.publish(*published, key=KEY)
        yield queue, admin


async def statuses(admin, key=KEY, group=GROUP, **options):
    return [each.groups[group] for each in (await admin.trace_key(TOPIC, key, **options)).records]


async def states(admin, key=KEY, group=GROUP, **options):
    records = (await admin.trace_key(TOPIC, key, **options)).records
    return " ".join(each.groups[group].state for each in records if group in each.groups)


async def eventually(ask, expected, pause_s=0.2):
    """Wait for what a node writes after it has answered, or what an app reports with its next commit."""
    for _ in range(100):
        if (found := await ask()) == expected:
            return
        await asyncio.sleep(pause_s)
    assert found == expected


async def pull(queue, count=1):
    return await queue.pull(max_records=count, ack_deadline_ms=LONG_MS)


async def send(bootstrap, topic, records, **options):
    async with ottla.Producer(bootstrap) as producer:
        for key, value in records:
            await producer.send(topic, value, key=key, **options)
            await producer.flush()


async def test_a_job_passes_through_every_state():
    async with orders("order", "pay", "ship") as (queue, admin):
        job = await pull(queue)
        running, behind, _ = await statuses(admin)
        assert (running.state, running.deliveries) == ("in-progress", 1)
        assert (running.principal, running.host) == (ANYBODY.principal, ANYBODY.host)
        assert (behind.state, behind.behind_offset) == ("behind", 0)
        await queue.ack(job)
        assert await states(admin) == "finished ready behind"

        await queue.nack(await pull(queue), delay_ms=30_000, reason=DECLINED)
        for _ in range(2):
            await eventually(lambda: states(admin), "finished retry behind")
            _, retry, behind = await statuses(admin)
            assert (retry.state, retry.failure_name, retry.failure_message) == ("retry", "CardDeclined", "no money")
            assert 0 < retry.due_ms - queue.cluster.wall_ms() <= 30_000
            assert (behind.state, behind.behind_offset, behind.failure_name) == ("behind", 1, "CardDeclined")
            await change_coordinator(queue, "move")
        await eventually(lambda: states(admin), "finished retry behind")
        await asyncio.sleep(30)
        assert await states(admin) == "finished ready behind"

        await queue.nack(await pull(queue), reject=True, reason=DECLINED)
        await eventually(lambda: states(admin), "finished dead ready")
        _, dead, _ = await statuses(admin)
        assert (dead.dead_letter, dead.deliveries, dead.failure_name) == (0, 2, "CardDeclined")
        async with ottla.DeadLetters(GROUP, bootstrap=connect_clients(queue.cluster)) as letters:
            await letters.redrive([0])
            assert await states(admin) == "finished ready behind"
            await queue.ack(await pull(queue))
            await queue.nack(await pull(queue), reject=True)
            await eventually(lambda: states(admin), "finished finished dead")
            await letters.discard(await letters.find())
        assert (await statuses(admin))[2].detail.endswith("discarded")


async def test_a_short_retry_and_the_jobs_finished_behind_a_slow_one_are_known():
    async with orders() as (queue, admin):
        await queue.publish("slow", key="other")
        await queue.publish("done", "fails", key=KEY)
        _, done = await pull(queue, 2)
        await queue.ack([done])
        await queue.nack(await pull(queue), delay_ms=4000, reason=DECLINED)
        await eventually(lambda: states(admin), "finished retry")
        assert await states(admin, "other") == "in-progress"


async def test_the_job_that_holds_up_a_key_is_named_although_it_is_not_shown():
    async with orders(*map(str, range(50))) as (queue, admin):
        await queue.nack(await pull(queue), delay_ms=HOUR_MS, reason=DECLINED)
        await until_idle(queue)
        traced = await admin.trace_key(TOPIC, KEY, max_records=2)
        assert [(each.record.offset, each.groups[GROUP].behind_offset) for each in traced.records] == [(48, 0), (49, 0)]
        assert traced.records[0].groups[GROUP].detail.startswith("offset 0 (retry: next delivery in 5")
        assert traced.notes() == ["48 older records are not shown."]


async def test_a_job_beyond_the_listed_ones_is_not_called_ready():
    async with orders() as (queue, admin):
        await queue.publish(*map(str, range(CALLS_MAX)))
        await queue.publish("unlisted", key=KEY)
        jobs = await pull(queue, CALLS_MAX + 1)
        (status,) = await statuses(admin)
        assert (status.state, "may be in progress" in status.detail) == ("unknown", True)
        await queue.ack(jobs[:1])
        assert await states(admin) == "in-progress"


async def test_a_pipelined_stream_has_several_records_of_a_key():
    async with orders("a", "b") as (queue, admin), queue.stream(order=pb.DELIVERY_ORDER_PIPELINED) as line:
        assert len(await next_records(line)) == 2
        assert await states(admin) == "in-progress in-progress"


async def test_a_replay_and_a_new_topic_begin_again():
    async with orders("dies", "fails") as (queue, admin):
        await queue.nack(await pull(queue), reject=True)
        await queue.nack(await pull(queue), delay_ms=HOUR_MS)
        await until_idle(queue)
        await eventually(lambda: states(admin), "dead retry")
        await admin.alter_group_offsets(GROUP, {(TOPIC, 0): 0})
        assert await states(admin) == "ready behind"
        await recreate(queue)
        await queue.publish("new", "newer", key=KEY)
        await admin.alter_group_offsets(GROUP, {(TOPIC, 0): 1})
        assert await states(admin) == "finished ready"


async def test_the_jobs_of_handlers():
    async with orders() as (queue, admin):
        app, release = ottla.App(GROUP, bootstrap=connect_clients(queue.cluster)), asyncio.Event()
        retry = ottla.Retry(9, "20s", in_memory=5, in_memory_for="1h", after_exhaustion="block", outage_timeout="0s")

        @app.listen(TOPIC, retry=retry)
        async def handle(job: str) -> None:
            if job == "invalid":
                raise ottla.DeadLetter("no such card")
            if job == "flaky" and not release.is_set():
                raise ConnectionError
            await release.wait()

        for job in ("hangs", "invalid", "flaky"):
            await queue.publish(job, "next", key=job)
        async with app:
            await eventually(lambda: states(admin, "hangs"), "in-progress behind")
            await eventually(lambda: states(admin, "invalid"), "dead behind")
            assert "no such card" in (await statuses(admin, "invalid"))[1].failure_message
            flaky, _ = await statuses(admin, "flaky")
            assert (flaky.state, "short retry" in flaky.detail) == ("unknown", True)
            release.set()
            await eventually(lambda: states(admin, "hangs"), "finished finished")


async def test_a_group_that_only_commits_offsets_tells_only_what_is_committed():
    async with orders("read", "unread") as (queue, admin):
        await admin.create_topic("other", partitions=1)
        await admin.alter_group_offsets("elsewhere", {("other", 0): 0})
        async with ottla.Consumer(connect_clients(queue.cluster), group_id=GROUP, enable_auto_commit=False) as consumer:
            await consumer.subscribe([TOPIC])
            await anext(aiter(consumer))
            assert await states(admin) == "unknown unknown"
            await consumer.commit({(TOPIC, 0): 1})
            read, unread = await statuses(admin)
            assert (read.state, unread.state, "at offset 1" in unread.detail) == ("finished", "unknown", True)
        assert await states(admin) == "finished unknown"
        assert [*(await admin.trace_key(TOPIC, KEY)).records[0].groups] == [GROUP]
        named = await admin.trace_key(TOPIC, KEY, groups=["elsewhere", "misspelled"])
        assert [each.names for each in named.unknown_groups] == [("elsewhere",), ("misspelled",)]


async def test_a_share_group_tells_its_start_and_what_it_has_given_up():
    async with shares.share_cluster() as cluster, Admin(connect_clients(cluster)) as admin:
        await cluster.configure_group({"share.auto.offset.reset": "earliest", "share.delivery.count.limit": "2"})
        await cluster.produce(4, key=KEY.encode())
        consumer = await shares.RawShareConsumer(cluster).join()
        assert len(await consumer.fetch(max_wait_ms=10_000)) == 4
        assert not await consumer.acknowledge(shares.ACCEPT, 0)
        assert not await consumer.acknowledge(shares.RELEASE, 1)
        assert await consumer.fetch() == {1: 2}
        assert not await consumer.acknowledge(shares.RELEASE, 1)
        await eventually(lambda: states(admin, group=shares.GROUP), "finished dead unknown unknown")
        await consumer.leave()
        await eventually(lambda: states(admin, group=shares.GROUP), "finished dead ready ready")


async def test_what_the_user_may_not_read_is_unknown():
    cluster = SimCluster(1, authorizer_class_name="standard", allow_everyone_if_no_acl_found=True)
    cluster.static |= REPLICATED
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)
    await create_offsets_topic(cluster)
    queue = Queue(cluster)

    async def allow_only(operation, kind, name):
        await admin.create_acls(allowing_acls(ANONYMOUS, [operation], kind, name))

    async with Admin(connect_clients(cluster)) as admin:
        await queue.publish("done", "fails", key=KEY)
        await queue.publish("dies", key="other")
        done, dies = await pull(queue, 2)
        await queue.ack([done])
        await queue.nack([dies], reject=True, reason=DECLINED)
        await queue.nack(await pull(queue), delay_ms=HOUR_MS, reason=DECLINED)
        await until_idle(queue)
        assert await states(admin) == "finished retry"

        await allow_only("describe", admin_pb2.ACL_RESOURCE_TYPE_TOPIC, DEAD_LETTERS)
        await eventually(lambda: states(admin), "unknown retry")
        (dead,) = await statuses(admin, "other")
        assert (dead.state, dead.failure_message, DEAD_LETTERS in dead.detail) == ("dead", "", True)
        await allow_only("write", admin_pb2.ACL_RESOURCE_TYPE_TOPIC, RETRY_LOG)
        await eventually(lambda: states(admin), "unknown unknown")
        assert "no money" not in str(await admin.trace_key(TOPIC, KEY))

        await admin.create_acls(allowing_acls("User:other", ["read"], admin_pb2.ACL_RESOURCE_TYPE_GROUP, GROUP))
        await allow_only("all", admin_pb2.ACL_RESOURCE_TYPE_CLUSTER, CLUSTER_NAME)
        traced = await admin.trace_key(TOPIC, KEY)
        ((names, reason),) = traced.unknown_groups
        assert (traced.records[0].groups, names, "GROUP_AUTHORIZATION_FAILED" in reason) == ({}, (GROUP,), True)
        await allow_only("describe", admin_pb2.ACL_RESOURCE_TYPE_TOPIC, TOPIC)
        with pytest.raises(BrokerError) as denied:
            await admin.trace_key(TOPIC, KEY)
        assert denied.value.code is ErrorCode.TOPIC_AUTHORIZATION_FAILED
    await cluster.stop()


async def test_the_partitions_and_groups_of_an_absent_node_are_unknown():
    async with orders() as (queue, admin):
        await admin.alter_group_offsets(GROUP, {(TOPIC, 0): 0})
        cluster, absent = queue.cluster, coordinator(queue).node_id
        await admin.create_topic(
            "spread", assignments=[[absent], [absent % 3 + 1]], configs={"min.insync.replicas": "1"}
        )
        for partition in (0, 1):
            await send(connect_clients(cluster), "spread", [(b"k", b"v")], partition=partition)
        cluster.links.cut(CLIENT, absent)
        for groups, unknown in (([], ()), ([GROUP], (GROUP,))):
            traced = await admin.trace_key("spread", b"k", groups=groups)
            assert [each.record.partition for each in traced.records] == [1]
            assert [each[:3] for each in traced.unsearched] == [(0, None, None)]
            assert [each.names for each in traced.unknown_groups] == [unknown]
        cluster.heal_all()
        await cluster.kill(absent)

        async def first_note():
            return (await admin.trace_key("spread", b"k")).notes()[0]

        await eventually(first_note, "Not searched: partition 0: no leader at the moment.")


async def test_groups_without_a_coordinator_are_not_taken_for_none():
    async with orders("a") as (queue, admin):
        absent = leader_id(queue.cluster) % 3 + 1
        await admin.reassign(OFFSETS_TOPIC, 0, [absent])
        await eventually(admin.reassignments, [])
        await queue.cluster.kill(absent)

        async def notes():
            return (await admin.trace_key(TOPIC, KEY)).notes()

        expected = f"Unknown: some groups: a partition of {OFFSETS_TOPIC} has no leader, so its groups are not listed."
        await eventually(notes, [expected])


async def test_a_search_that_ends_early_says_what_it_has_left_out(monkeypatch):
    async with orders("early") as (queue, admin):
        for _ in range(30):
            await queue.publish("x" * 1000)
        await queue.publish("late", key=KEY)
        await queue.ack((await pull(queue, 2))[1:])
        traced = await admin.trace_key(TOPIC, KEY, scan_bytes=20_000)
        ((partition, first, last, reason),) = traced.unsearched
        assert (partition, first, 0 < last < 30, reason) == (0, 0, True, "the scan limit was reached")
        ((record, groups),) = traced.records
        assert (record.value, groups[GROUP].state) == (b"late", "unknown")
        assert "may be behind" in groups[GROUP].detail
        assert await states(admin, partition=0, before_offset=last + 1) == "in-progress"
        assert await states(admin) == "in-progress behind"

        monkeypatch.setattr(key_search, "OFFSETS_MAX", 1)
        monkeypatch.setattr(tracer, "GROUPS_MAX", 0)
        traced = await admin.trace_key(TOPIC, KEY)
        assert (len(traced.records), len(traced.unsearched), traced.unknown_groups[0].names) == (1, 1, (GROUP,))


@pytest.mark.parametrize("scan_bytes", [1, 30_000, 200_000, 10_000_000])
async def test_each_offset_is_either_searched_once_or_reported(scan_bytes):
    async with orders() as (queue, admin):
        rng, total = queue.cluster.stream("batches"), 0
        for _ in range(40):
            total += (count := rng.choice([1, 2, 7, 60]))
            await queue.publish(*["x" * rng.choice([1, 900])] * count, key=KEY)
        traced = await admin.trace_key(TOPIC, KEY, max_records=5, scan_bytes=scan_bytes)
        assert [each.record.offset for each in traced.records] == [*range(total - 5, total)]
        assert 5 + traced.older_records + sum(each.last_offset + 1 for each in traced.unsearched) == total
        assert bool(traced.unsearched) == (scan_bytes < 10_000_000)


async def test_logs_beyond_the_scan_limit_leave_a_job_unknown():
    async with orders() as (queue, admin):
        await queue.publish(*["x" * 2000] * 30)
        await queue.publish("done", key=KEY)
        *large, done = await pull(queue, 31)
        await queue.ack([done])
        for limit, fields in ((DEAD_LETTERS, {"reject": True}), (RETRY_LOG, {"delay_ms": HOUR_MS})):
            for _ in range(15):
                await queue.nack([large.pop()], **fields)

            async def is_left_out(name=limit):
                (status,) = await statuses(admin, scan_bytes=20_000)
                return status.state == "unknown" and f"the scan limit was reached in {name}" in status.detail

            await eventually(is_left_out, True)
        assert await states(admin) == "finished"


async def test_all_partitions_are_searched_and_transactions_count_once_they_are_committed():
    async with orders() as (queue, admin):
        bootstrap, key = connect_clients(queue.cluster), KEY.encode()
        await admin.create_topic("wide", partitions=3)
        home = partition_for_key(key, 3)
        await send(bootstrap, "wide", [(key, b"elsewhere")], partition=(home + 1) % 3)
        await send(bootstrap, "wide", [(key, b"home"), (b"47111", b"other")], partition=home)
        async with ottla.Producer(bootstrap, transactional_id="shop") as producer:
            async with producer.transaction() as transaction:
                await transaction.send("wide", b"committed", key=key)
                await producer.flush()
                traced = await admin.trace_key("wide", key)
                assert [each.record.value for each in traced.records] == [b"elsewhere", b"home"]
                assert traced.unsearched == ((home, 2, 2, "an open transaction holds them back"),)

            async def found():
                traced = await admin.trace_key("wide", key)
                return [each.record.value for each in traced.records], traced.unsearched

            await eventually(found, ([b"elsewhere", b"home", b"committed"], ()))


async def test_keys_values_and_failures_stay_text(capsys):
    hostile, key = "\x1b[2J\nforged [bold]\u202e", b"\xff\x1b[2J\n"
    async with orders() as (queue, admin):
        await send(connect_clients(queue.cluster), TOPIC, [(key, hostile.encode()), (b"", None), (None, b"keyless")])
        await queue.nack(await pull(queue), delay_ms=HOUR_MS, reason=pb.FailureReason(name="Bad", message=hostile))
        await eventually(lambda: states(admin, key), "retry")
        traced = await admin.trace_key(TOPIC, key)
        assert [each.record.offset for each in (await admin.trace_key(TOPIC, "")).records] == [1]
        missing = await admin.trace_key(TOPIC, key + b"!")
    capsys.readouterr()
    print_trace(traced)
    print_trace(missing)
    lines = capsys.readouterr().out.splitlines()
    assert (len(lines), all(map(str.isprintable, lines))) == (6, True)
    assert lines[4].endswith(r"last failure: Bad: \x1b[2J\nforged [bold]\u202e")
    assert lines[5] == rf"No record with the key \xff\x1b[2J\n! was found in {TOPIC}."
    facts = as_json(traced)
    assert (facts["key"], facts["records"][0]["groups"][0]["failure_message"]) == ({"base64": "/xtbMkoK"}, hostile)


async def test_invalid_arguments_are_refused():
    async with orders() as (_, admin):
        for options, words in (
            ({"partition": 1}, "there is no partition 1"),
            ({"partition": -1}, "there is no partition -1"),
            ({"before_offset": 5}, "name its partition"),
            ({"max_records": 101}, "use 1 to 100"),
            ({"scan_bytes": 0}, "use at least 1"),
        ):
            with pytest.raises(ClientError, match=words):
                await admin.trace_key(TOPIC, KEY, **options)
        with pytest.raises(TypeError, match="pass bytes or str"):
            await admin.trace_key(TOPIC, 4711)
        with pytest.raises(TypeError, match="pass a list"):
            await admin.trace_key(TOPIC, KEY, groups=GROUP)
        with pytest.raises(BrokerError, match="UNKNOWN_TOPIC_OR_PARTITION"):
            await admin.trace_key("absent", KEY)
