"""A trace shows a key's scheduled records, and what a pause, a limit or a purge does to its jobs."""

import asyncio

import pytest

import ottla
from ottla.cli.trace import as_json, print_trace
from ottla.client import scheduled_pages
from ottla.cluster.messaging.delays import listing
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from tests.simulation.brokers import TOPIC, connect_clients, leader_id
from tests.simulation.messages.queues import GROUP
from tests.simulation.messages.test_leases import until_idle
from tests.simulation.messages.test_purges import purge
from tests.simulation.messages.test_trace import (
    HOUR_MS,
    KEY,
    _without_threads,  # noqa: F401 - a fixture
    eventually,
    orders,
    pull,
    states,
    statuses,
)

pytestmark = pytest.mark.virtual_time


async def ready_jobs(admin):
    figures = (await admin.describe_queue(GROUP)).figures
    return figures.ready if figures.HasField("ready") else None


async def details(admin):
    return [(each.state, each.detail) for each in await statuses(admin)]


async def test_scheduled_records_follow_also_if_no_record_was_found(capsys):
    async with orders() as (queue, admin):
        assert (await admin.trace_key(TOPIC, KEY)).scheduled == ()
        await admin.schedule(TOPIC, "yearly", None, key=KEY.encode(), cron="0 0 1 1 *")
        await admin.schedule(TOPIC, "expire\x1b[2J", b"cancel\n", key=KEY.encode(), delay=60)
        await admin.schedule(TOPIC, "other", b"", key=b"4712", delay=30)
        traced = await admin.trace_key(TOPIC, KEY)
        assert (traced.records, traced.notes()) == ((), [])
        await queue.publish("order", key=KEY)
        await asyncio.sleep(61)
        later = await admin.trace_key(TOPIC, KEY)
    assert [each.record.value for each in later.records] == [b"order", b"cancel\n"]
    assert [each.name for each in later.scheduled] == ["yearly"]
    assert [(each["value"], each["cron"]) for each in as_json(traced)["scheduled"]] == [
        ("cancel\n", ""),
        (None, "0 0 1 1 *"),
    ]
    capsys.readouterr()
    print_trace(traced)
    missing, _, head, expire, yearly = capsys.readouterr().out.splitlines()
    assert (missing.startswith("No record"), head.startswith("SCHEDULED FOR")) == (True, True)
    assert (r"expire\x1b[2J" in expire, r"cancel\n" in expire, "0 0 1 1 * UTC" in yearly) == (True, True, True)


async def test_short_pages_are_joined_and_a_part_is_not_taken_for_the_whole(monkeypatch):
    monkeypatch.setattr(listing, "PAGE_BYTES", 1)
    async with orders() as (_, admin):
        for number in range(5):
            await admin.schedule(TOPIC, str(number), b"", key=KEY.encode(), delay=600 + number)

        async def listed(**options):
            traced = await admin.trace_key(TOPIC, KEY, **options)
            return "".join(each.name for each in traced.scheduled), traced.more_scheduled, traced.notes()

        assert await listed() == ("01234", False, [])
        note = "More scheduled records of the key may wait than the 3 shown."
        assert await listed(max_records=3) == ("012", True, [note])
        monkeypatch.setattr(scheduled_pages, "CALLS_MAX", 3)
        assert await listed() == ("012", True, [note])


async def test_scheduled_records_without_a_coordinator_are_unknown():
    async with orders("order") as (queue, admin):
        await admin.schedule(TOPIC, "expire", b"", key=KEY.encode(), delay=600)
        absent = leader_id(queue.cluster) % 3 + 1
        await admin.reassign(DELAYS_TOPIC, 0, [absent])
        await eventually(admin.reassignments, [])
        await queue.cluster.kill(absent)
        traced = await admin.trace_key(TOPIC, KEY, groups=[GROUP])
    assert (len(traced.records), traced.scheduled, as_json(traced)["scheduled"]) == (1, None, None)
    assert traced.notes()[-1] == "Unknown: the key's scheduled records: no answer within the time limit."


async def test_a_ready_job_names_the_pause():
    async with orders("first", "second", "third") as (queue, admin):
        await queue.ack(await pull(queue))
        await admin.pause_group(GROUP, 3600)
        paused = "the group was paused by User:ANONYMOUS"
        assert (await details(admin))[1:] == [("ready", paused), ("behind", f"offset 1 (ready: {paused})")]
        await until_idle(queue)
        assert (await details(admin))[1] == ("ready", f"{paused}; no worker reads the partition")
        await admin.resume_group(GROUP)
        assert (await details(admin))[1] == ("ready", "no worker reads the partition")


@pytest.mark.parametrize("limit", ["max_in_progress", "max_deliveries_per_second"])
async def test_a_ready_job_names_the_limit(limit):
    async with orders() as (queue, admin):
        await admin.limit_group(GROUP, **{limit: 1})
        await queue.publish("running", key="other")
        await queue.publish("held", key=KEY)
        assert len(await pull(queue, 2)) == 1
        assert not await queue.pull(max_wait_ms=1)
        assert await details(admin) == [("ready", f'the limit "{limit.replace("_", ".")}" holds it back')]


@pytest.mark.parametrize("control", ["none", "paused", "limited"])
@pytest.mark.parametrize("workers", ["idle", "busy"])
async def test_purged_jobs_and_retries_are_finished(control, workers):
    async with orders() as (queue, admin):
        await queue.publish("slow", key="slow")
        await queue.publish("retry", "behind", key="fails")
        slow, failed = await pull(queue, 2)
        await queue.nack([failed], delay_ms=HOUR_MS)
        await queue.publish("ready", "behind", key=KEY)
        if workers == "idle":
            await queue.ack([slow])
            await until_idle(queue)
        if control == "paused":
            await admin.pause_group(GROUP)
        elif control == "limited":
            await admin.limit_group(GROUP, max_in_progress=5)
        await purge(admin)
        # Beside a pause or a limit, nothing shows a purge until an owner has carried it out. Its commit comes later.
        if control != "none":
            await eventually(lambda: ready_jobs(admin), 0, pause_s=0.001)
        assert (await statuses(admin))[0].state in ("unknown", "finished")
        await eventually(lambda: states(admin), "finished finished")
        await eventually(lambda: states(admin, "fails"), "finished finished")
        await queue.publish("newer", key=KEY)
        if workers == "busy":
            await queue.ack([slow])
        await eventually(lambda: states(admin), "finished finished ready")


@pytest.mark.parametrize("is_paused", [False, True])
async def test_handlers_finish_a_purged_job_with_their_next_heartbeat(is_paused):
    async with orders() as (queue, admin):
        app, release = ottla.App(GROUP, bootstrap=connect_clients(queue.cluster)), asyncio.Event()

        @app.listen(TOPIC, concurrency=1)
        async def handle(_job: str) -> None:
            await release.wait()

        await queue.publish("slow", key="slow")
        await queue.publish("ready", key=KEY)
        async with app:
            await eventually(lambda: states(admin), "ready")
            if is_paused:
                await admin.pause_group(GROUP)
            await purge(admin)
            assert is_paused or await states(admin) == "unknown"
            await eventually(lambda: states(admin), "finished")
            release.set()
