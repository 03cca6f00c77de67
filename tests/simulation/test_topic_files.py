"""Topic files on simulated clusters: round trips, several processes, interruptions and failovers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any, NamedTuple

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ottla.client.admin import Admin
from ottla.client.security.acl_roles import TOPIC, allowing_acls
from ottla.kraft.metadata.acls import CLUSTER_NAME, Acl, AclFields, Operation, PatternType, Permission, ResourceKind
from ottla.kraft.metadata.config_definitions import TOPIC_SYNONYMS
from ottla.simulator.cluster import SimCluster
from ottla.simulator.loop import simulate
from ottla.topic_files.applying import Applier, create_missing
from ottla.topic_files.exporting import RECORD_KEYS, export
from ottla.topic_files.formatting import to_toml
from ottla.topic_files.model import TopicFile, TopicFileError, acl_message
from ottla.topic_files.ottla_snapshot import read_for_export
from ottla.topic_files.parsing import parse
from ottla.v1 import admin_pb2 as pb
from tests.simulation.brokers import connect_clients
from tests.support.seeds import scaled, seeds

pytestmark = pytest.mark.virtual_time

SECURED: dict[str, Any] = {"authorizer_class_name": "standard", "super_users": "User:ANONYMOUS"}
SHOP = "\n".join(
    f"""
    [[topics]]
    name = "{name}"
    partitions = 2
    replicas = 3
    retention.ms = 86400000
    [[acls]]
    principal = "User:*"
    topic = "{name}"
    allow = ["read"]
    [[acls]]
    principal = "User:eve"
    topic = "{name}"
    deny = ["all"]
    [[quotas]]
    user = "{name}"
    producer_byte_rate = 1000
    """
    for name in ("orders", "payments", "invoices")
)


def parsed(text: str) -> TopicFile:
    return parse(text, "t.toml")


@asynccontextmanager
async def running(seed: int = 0, nodes: int = 3, **node_settings: Any) -> AsyncIterator[tuple[SimCluster, Admin]]:
    cluster = SimCluster(seed, nodes, **node_settings)
    await cluster.found()
    await cluster.wait_until_serving(cluster.ids)
    async with Admin(connect_clients(cluster)) as admin:
        yield cluster, admin
    await cluster.stop()


async def apply(admin: Admin, text: str, wait_s: float = 0) -> Applier:
    applier = Applier(admin, parsed(text), wait_s)
    await applier.check()
    assert not (await applier.apply()).differences
    return applier


async def differences(admin: Admin, text: str) -> list[str]:
    return [str(difference) for difference in (await Applier(admin, parsed(text)).check()).differences]


async def exported(admin: Admin) -> str:
    return to_toml(*export(await read_for_export(admin)))


class Content(NamedTuple):
    """What a generated cluster has."""

    defaults: dict[str, str]
    topics: dict[str, tuple[int, int, dict[str, str]]]
    acls: list[Acl]
    quotas: list[tuple[dict[str, str | None], dict[str, float]]]


def numbers(low: int, high: int = 2**63 - 1) -> st.SearchStrategy[str]:
    return st.integers(low, high).map(str)


NAMES = st.text(min_size=1, max_size=8)
TOPIC_NAMES = st.from_regex(r"[a-z0-9-][a-zA-Z0-9.-]{0,8}", fullmatch=True)
DEFAULTS = {
    "cleanup.policy": st.sampled_from(["delete", "compact", "delete, compact", ""]),
    "compression.type": st.sampled_from(["producer", "zstd"]),
    "max.message.bytes": numbers(62, 2**31 - 1),
    "message.timestamp.type": st.sampled_from(["CreateTime", "LogAppendTime"]),
    "min.cleanable.dirty.ratio": st.floats(0, 1).map(str),
    "retention.bytes": numbers(-(2**63)),
    "retention.ms": numbers(-1) | st.just("604800000"),
}
OWN = DEFAULTS | {
    "flush.policy": st.sampled_from(["sync", "os"]),
    "min.insync.replicas": numbers(1, 4),
    "unclean.leader.election.enable": st.sampled_from(["true", "FALSE"]),
}


@st.composite
def acls(draw: st.DrawFn) -> Acl:
    kind = draw(st.sampled_from(ResourceKind))
    names = {ResourceKind.CLUSTER: st.just(CLUSTER_NAME), ResourceKind.TOPIC: TOPIC_NAMES}.get(kind, NAMES)
    wildcards = st.nothing() if kind is ResourceKind.CLUSTER else st.just((PatternType.LITERAL, "*"))
    pattern = draw(st.tuples(st.sampled_from(PatternType), names) | wildcards)
    principal = f"User:{draw(st.sampled_from(['*', 'ann']) | NAMES)}"
    host = draw(st.sampled_from(["*", "10.0.0.7", "0:0:0:0:0:0:0:1"]))
    rest = draw(st.tuples(st.sampled_from(Operation), st.sampled_from(Permission)))
    return AclFields(kind, *pattern, principal, host, *rest).to_acl()


RATES = {"producer_byte_rate": st.integers(1, 2**53).map(float), "request_percentage": st.floats(1e4, 1e9)}
"""A lower percentage would throttle the test's own client, depending on the speed of the machine."""
CONTENTS = st.builds(
    Content,
    st.fixed_dictionaries({}, optional=DEFAULTS),
    st.dictionaries(
        TOPIC_NAMES,
        st.tuples(st.integers(1, 3), st.integers(1, 3), st.fixed_dictionaries({}, optional=OWN)),
        max_size=4,
    ),
    st.lists(acls(), max_size=8),
    st.lists(
        st.tuples(
            st.dictionaries(st.sampled_from(["user", "client-id"]), st.none() | NAMES, min_size=1),
            st.fixed_dictionaries({}, optional=RATES),
        )
        | st.tuples(st.just({"user": "eve"}), st.fixed_dictionaries({"request_percentage": st.floats(0.001, 1e4)}))
        | st.tuples(st.sampled_from([{"ip": None}, {"ip": "::1"}]), st.just({"connection_creation_rate": 5.0})),
        max_size=3,
    ),
)


@settings(max_examples=scaled(50))
@given(CONTENTS)
def test_an_export_applied_to_an_empty_cluster_gives_the_same_file(content: Content) -> None:
    async def facts(admin: Admin) -> object:
        """Return what must arrive, without the code under test."""
        topics = {}
        for topic in await admin.topics():
            keys = RECORD_KEYS | content.topics[topic.name][2].keys()
            values = {entry.name: entry.value for entry in await admin.topic_configs(topic.name) if entry.name in keys}
            topics[topic.name] = [len(partition.replicas) for partition in topic.partitions], values
        quotas = {(str(quota.entity), *sorted(quota.rates.items())) for quota in await admin.client_quotas()}
        return topics, set(map(str, await admin.acls())), quotas

    async def round_trip() -> None:
        async with running(**SECURED) as (_, admin):
            defaults = {TOPIC_SYNONYMS[key]: value for key, value in content.defaults.items()}
            await admin.alter_configs(pb.ConfigResource(type=pb.RESOURCE_TYPE_BROKER), set_=defaults)
            for name, (partitions, replicas, own) in content.topics.items():
                await admin.create_topic(name, partitions=partitions, replication_factor=replicas, configs=own)
            await admin.create_acls([acl_message(acl) for acl in content.acls])
            for entity, rates in content.quotas:
                await admin.alter_client_quotas(entity, set_=rates)
            text, source = await exported(admin), await facts(admin)
            assert await differences(admin, text) == []
        async with running(**SECURED) as (_, admin):
            await apply(admin, text)
            assert (await exported(admin), await facts(admin)) == (text, source)

    simulate(round_trip())


@pytest.mark.parametrize("seed", seeds(10))
async def test_several_processes_apply_one_file_at_once(seed: int) -> None:
    async with running(seed, **SECURED) as (cluster, admin):

        async def process(node: int, text: str, *, is_new: bool) -> None:
            await asyncio.sleep(cluster.rng.uniform(0, 0.1))
            async with Admin(cluster.address(node)) as own_admin:
                applier = Applier(own_admin, parsed(text))
                plan = await applier.check()
                assert not (is_new and any(difference.risk for difference in plan.differences))
                await applier.apply()

        for text in (SHOP, SHOP.replace("partitions = 2", "partitions = 3")):
            await asyncio.gather(*(process(node, text, is_new=text is SHOP) for node in cluster.ids * 2))
            assert await differences(admin, text) == []


@pytest.mark.parametrize("seed", seeds(10))
async def test_an_interrupted_run_leaves_no_topic_without_its_acls_and_is_completed(seed: int) -> None:
    async with running(seed, **SECURED) as (cluster, admin):
        timeout_s = 0.001
        while await differences(admin, SHOP):
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s := timeout_s * cluster.rng.uniform(1, 1.5)):
                    await create_missing(connect_clients(cluster), parsed(SHOP))
            topics = await admin.topics()
            assert not topics or len(await admin.acls()) == 6
        assert timeout_s > 0.002


@pytest.mark.parametrize("seed", seeds(10))
async def test_a_run_survives_the_loss_of_the_controller(seed: int) -> None:
    async with running(seed, **SECURED) as (cluster, admin), asyncio.TaskGroup() as tasks:
        controller = (await admin.describe_cluster()).controller_id
        applying = tasks.create_task(apply(admin, SHOP, wait_s=60))
        await asyncio.sleep(cluster.rng.uniform(0, 0.05))
        assert not applying.done()
        await cluster.kill(controller)
        await applying
        assert await differences(admin, SHOP) == []


async def test_a_node_with_old_metadata_does_not_hide_that_a_retention_gets_shorter() -> None:
    async with running() as (cluster, admin):
        await admin.create_topic("orders", configs={"retention.ms": "1000"})
        controller = (await admin.describe_cluster()).controller_id
        late = next(node for node in cluster.ids if node != controller)
        async with Admin(cluster.address(controller)) as other, Admin(cluster.address(late)) as at_late_node:
            await at_late_node.topics(["orders"])
            cluster.slow_down(controller, late, 0.3)
            await other.alter_topic_configs("orders", set_={"retention.ms": "-1"})
            plan = await Applier(at_late_node, parsed('[[topics]]\nname = "orders"\nretention.ms = 2000')).check()
        assert [(difference.old, bool(difference.risk)) for difference in plan.differences] == [("-1", True)]


async def test_a_run_waits_for_a_cluster_that_starts() -> None:
    cluster = SimCluster(0, **SECURED)
    async with asyncio.TaskGroup() as tasks:
        creating = tasks.create_task(create_missing(connect_clients(cluster), parsed(SHOP)))
        for node in cluster.nodes:
            await asyncio.sleep(7)
            node.start()
    applied, plan = creating.result()
    assert (len(applied), plan.differences) == (12, [])
    await cluster.stop()


async def test_nothing_is_changed_if_the_cluster_would_refuse_a_part() -> None:
    text = """\
        [[topics]]
        name = "valid"
        [[topics]]
        name = "large"
        replicas = 5
        [[topics]]
        name = "old"
        partitions = 1
        replicas = 2
        min.compaction.lag.ms = 2
        max.compaction.lag.ms = 1
        [[acls]]
        principal = "User:a"
        cluster = true
        allow = ["read", "write"]
    """
    async with running() as (_, admin):
        await admin.create_topic("old", partitions=2, replication_factor=3)
        before = await exported(admin)
        with pytest.raises(TopicFileError) as raised:
            await apply(admin, text)
        assert await exported(admin) == before
    for line, words in zip(
        str(raised.value).splitlines(),
        (
            "5 errors",
            "t.toml:12: the cluster has no authorizer",
            "t.toml:8: the partitions of topic 'old' cannot be reduced to 1: write partitions = 2",
            "t.toml:9: topic 'old' has the replication factor 3, not 2: run `ottla topics reassign old",
            "--replicas N fits the file to a smaller cluster",
            "t.toml:10: min.compaction.lag.ms=2 exceeds",
        ),
        strict=True,
    ):
        assert words in line


async def test_creating_leaves_what_exists_as_it_is() -> None:
    async with running(**SECURED) as (cluster, admin):
        await admin.create_topic("orders", partitions=5, replication_factor=1, configs={"retention.ms": "-1"})
        await admin.alter_client_quotas({"user": "orders"}, set_={"producer_byte_rate": 7})
        _, plan = await create_missing(connect_clients(cluster), parsed(SHOP))
        assert [str(difference) for difference in plan.differences] == [
            "+ ACL DENY User:eve from * to ALL topic 'orders'",
            "+ ACL ALLOW User:* from * to READ topic 'orders'",
            "~ quota of user orders: producer_byte_rate 7 -> 1000",
            "~ topic orders: partitions 5 -> 2",
            "~ topic orders: replicas 1 -> 3",
            "~ topic orders: retention.ms -1 -> 86400000",
        ]
        assert {acl.resource_name for acl in await admin.acls()} == {"payments", "invoices"}
        assert "retention.ms = -1" in await exported(admin)


async def test_an_export_says_that_its_login_may_not_see_all_topics() -> None:
    async with running(authorizer_class_name="standard", allow_everyone_if_no_acl_found=True) as (_, admin):
        await admin.create_topic("payments")
        assert "MISSING" not in await exported(admin)
        await admin.create_acls(allowing_acls("User:ann", ["read"], TOPIC, "pay", prefixed=True))
        text = await exported(admin)
        assert "TOPICS MAY BE MISSING" in text
        assert "payments" not in text
        with pytest.raises(TopicFileError, match="this login needs the rights DESCRIBE"):
            await apply(admin, '[[topics]]\nname = "payments"')


@pytest.mark.parametrize("resource", ['topic = "payments"', 'topic-prefix = "p"', 'transactional-id = "hidden"'])
async def test_a_deny_for_what_the_login_cannot_see_needs_a_confirmation(resource: str) -> None:
    async with running(authorizer_class_name="standard", allow_everyone_if_no_acl_found=True) as (_, admin):
        await admin.create_topic("payments")
        await admin.create_acls(allowing_acls("User:ann", ["read"], TOPIC, "pay", prefixed=True))
        plan = await Applier(admin, parsed(f'[[acls]]\nprincipal = "User:*"\n{resource}\ndeny = ["all"]')).check()
        assert [difference.risk[:20] for difference in plan.differences] == ["can lock clients out"]
