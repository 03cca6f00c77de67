"""With Ottla's defaults nothing expires, and whoever sets a retention hears what it has cost."""

import asyncio
import logging

import pytest

from ottla import Consumer
from ottla.client import retention_check
from ottla.client.cluster_check import check_cluster
from ottla.cluster.groups import coordinators
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.simulator.cluster import until
from tests.cluster.security.authorization.secured import BOOTSTRAP
from tests.simulation.brokers import TOPIC
from tests.simulation.object_storage.backed_up import LIMIT_S, connected
from tests.simulation.topic_cluster import numbered

pytestmark = pytest.mark.virtual_time

DAY_MS = 86_400_000


@pytest.fixture(autouse=True)
def frequent_expiry(monkeypatch):
    monkeypatch.setattr(coordinators, "EXPIRY_CHECK_S", 1.0)


async def after_a_pause(cluster, days):
    """Stop the cluster, and let it run again for a few checks of all retentions once its clock is trusted."""
    await cluster.kill(*cluster.ids)
    await asyncio.sleep(days * DAY_MS / 1000)
    await cluster.start(*cluster.ids)
    await cluster.offset()
    await until(lambda: all(broker.clock.may_delete for broker in cluster.brokers()), 7200, "trusted clocks")
    await asyncio.sleep(20)


@pytest.mark.parametrize(("defaults", "records", "offset"), [("ottla", numbered(range(4)), 2), ("kafka", {}, -1)])
async def test_after_a_month_only_kafkas_defaults_have_deleted_records_and_offsets(defaults, records, offset):
    async with connected(url="") as (cluster, _):
        await cluster.configure({"cluster.defaults": defaults}, topic=None)
        await cluster.create({})
        await cluster.fill(range(4))
        await cluster.commit_offset(2)
        await after_a_pause(cluster, 30)
        assert (await cluster.read(), await cluster.offset()) == (records, offset)


async def test_an_offset_with_its_own_retention_and_an_empty_group_still_go():
    async with connected(url="") as (cluster, admin):
        await cluster.create({})
        await cluster.commit_offset(0, retention_ms=5000)
        async with Consumer(BOOTSTRAP, group_id="passing", enable_auto_commit=False) as consumer:
            await consumer.subscribe([TOPIC])
            await consumer.poll(1.0)
            assert [group.group_id for group in await admin.groups()] == ["g", "passing"]
        shards = cluster.leader(OFFSETS_TOPIC).coordinators.shards
        await until(lambda: not any(shard.machine.group_ids() for shard in shards()), LIMIT_S, "the expiry")


async def test_a_tiered_topic_without_a_retention_leaves_the_disks_after_a_week_and_stays_readable():
    async with connected() as (cluster, _):
        await cluster.create({"remote.storage.enable": "true"})
        await cluster.fill(range(4))
        await cluster.back_up()
        await after_a_pause(cluster, 6)
        assert cluster.replica().local_start_offset == 0
        await after_a_pause(cluster, 2)
        await cluster.until_remote(4)
        assert await cluster.read() == numbered(range(4))


async def test_a_group_that_has_lost_unread_records_is_told(caplog):
    async with connected(url="") as (cluster, admin):
        await cluster.create({})
        await cluster.fill(range(10))
        for group, offset in (("behind", 2), ("ahead", 8)):
            await admin.alter_group_offsets(group, {(TOPIC, 0): offset})
        assert (await check_cluster(BOOTSTRAP)).warnings == []
        await cluster.delete_before(8)
        assert (await check_cluster(BOOTSTRAP)).warnings == [
            f"a retention or a trim has deleted up to 6 records of {TOPIC} that the group 'behind' had not read"
        ]
        for group in ("behind", "ahead"):
            async with Consumer(BOOTSTRAP, group_id=group) as consumer:
                await consumer.subscribe([TOPIC])
                assert [record.offset for record in await consumer.poll(LIMIT_S)] == [8, 9]
        (warning,) = (record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING)
        assert warning.startswith(f"{TOPIC}-0 continues at offset 8 instead of 2")
        assert "6 records" in warning
        assert (await check_cluster(BOOTSTRAP)).warnings == []


async def test_a_check_warns_of_many_offsets_of_idle_groups_only(monkeypatch):
    monkeypatch.setattr(retention_check, "IDLE_OFFSETS_MAX", 3)
    async with connected(url="") as (cluster, admin):
        await cluster.create({}, partitions=2)
        for group in ("one", "two"):
            await admin.alter_group_offsets(group, {(TOPIC, 0): 0, (TOPIC, 1): 0})
        (warning,) = (await check_cluster(BOOTSTRAP)).warnings
        assert warning.startswith("2 groups without members have 4 stored offsets")
        async with Consumer(BOOTSTRAP, group_id="two") as consumer:
            await consumer.subscribe([TOPIC])
            await consumer.poll(1.0)
            assert (await check_cluster(BOOTSTRAP)).warnings == []


async def test_a_check_names_the_topics_that_fill_a_disk_for_lack_of_a_retention():
    async with connected(url="") as (cluster, _):
        configs = {
            "large": {},
            "small": {},
            "limited": {"retention.ms": "99999999"},
            "table": {"cleanup.policy": "compact"},
        }
        for topic, config in configs.items():
            await cluster.create(config, topic)
            for _ in range(2 if topic == "small" else 20):
                await cluster.write("x" * 1_000_000, topic=topic)
        disk = cluster.node(1).disk
        disk.capacity = disk.used_bytes() * 3 // 2
        assert (await check_cluster(BOOTSTRAP)).warnings == []
        disk.capacity = disk.used_bytes() * 13 // 10
        finding = await check_cluster(BOOTSTRAP)
        assert finding.problems == []
        (warning,) = finding.warnings
        assert "(23%). Without a retention, large (19.1 MiB) and small (1.9 MiB) only grow" in warning
        assert "`ottla topics alter large --config retention.ms=604800000`" in warning
