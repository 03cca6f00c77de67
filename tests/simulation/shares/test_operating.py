"""What an operator sees of share groups, and how `ottla groups` changes them."""

import asyncio
import re
from argparse import Namespace
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import patch

import grpc.aio
import pytest

from ottla import Admin, Consumer
from ottla.cli.groups_output import as_json, print_group
from ottla.cli.kafka import configs as kafka_configs
from ottla.cli.kafka import groups as kafka_tool
from ottla.cli.kafka.entities import GROUPS, Entities
from ottla.cli.reset_offsets import RequestedReset, moves
from ottla.client.channels import CHANNELS
from ottla.client.cluster_check import check_cluster
from ottla.client.errors import BrokerError, ClientError
from ottla.client.group_diagnosis import diagnose
from ottla.client.group_survey import survey
from ottla.client.offset_reset import Scenario
from ottla.cluster.console.views import state_survey
from ottla.cluster.console.views.group_responses import GroupLagDetail
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.metrics import exporter_names, kafka_names, reports
from ottla.cluster.node.node_survey import NodeSurvey
from ottla.cluster.shares import leader
from ottla.cluster.shares.core.errors import UnknownSharePartitionError
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC, SHARE_STATE_TOPIC
from ottla.simulator.cluster import until
from ottla.v1 import admin_pb2, groups_pb2, messaging_pb2, messaging_pb2_grpc
from ottla.wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse
from tests.simulation.brokers import TOPIC
from tests.simulation.console_sources import console_sources
from tests.simulation.shares.clients import ACCEPT, GROUP, RELEASE, RawShareConsumer, ShareCluster, share_cluster
from tests.support.callers import ANYBODY
from tests.support.refusals import raises_code

pytestmark = pytest.mark.virtual_time


@asynccontextmanager
async def operated() -> AsyncIterator[tuple[ShareCluster, Admin, RawShareConsumer]]:
    """Partition 0 has ten records. A member has accepted 0, 3 and 4, and holds 1 and 2. Partition 1 is empty."""
    async with share_cluster(partitions=2) as cluster:
        CHANNELS.set(cluster.channels)
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(10)
        await consumer.fetch(max_records=5)
        assert not await consumer.acknowledge(ACCEPT, 0, 3, 4)
        async with Admin(bootstrap(cluster)) as admin:
            yield cluster, admin, consumer


def bootstrap(cluster: ShareCluster) -> str:
    return ",".join(node.address for node in cluster.nodes)


async def reset(cluster: ShareCluster, scenario: Scenario, number: int = 0) -> None:
    await moves(bootstrap(cluster), RequestedReset([GROUP], {}, scenario, number, -1, None, execute=True))


async def lag_metrics(cluster: ShareCluster) -> dict[str, float]:
    families = await exporter_names.families(await cluster.leader(TOPIC).survey.collect_facts())
    return {
        family.name.removeprefix("kafka_consumergroup_") + labels: value
        for family in families
        if family.name.startswith("kafka_consumergroup_")
        for labels, value, *_ in family.samples
    }


async def test_describe_shows_start_offsets_lag_and_members(capsys: pytest.CaptureFixture[str]) -> None:
    async with operated() as (cluster, admin, first):
        for member_id in "bc":
            await RawShareConsumer(cluster, member_id).join()
        await first.heartbeat()
        await RawShareConsumer(cluster, "b").join()
        assert [(group.group_id, group.type) for group in await admin.groups(types=["share"])] == [(GROUP, "share")]
        earlier = await survey(admin, GROUP, cluster.wall_ms())
        capsys.readouterr()
        print_group(earlier, [], "offsets", verbose=False)
        assert [line.split() for line in capsys.readouterr().out.strip().splitlines()] == [
            ["GROUP", "TYPE", "TOPIC", "PARTITION", "START-OFFSET", "LOG-END-OFFSET", "LAG", "#MEMBERS"],
            [GROUP, "share", TOPIC, "0", "1", "10", "7", "2"],
            [GROUP, "share", TOPIC, "1", "0", "0", "0", "2"],
        ]
        assert [member["partitions"] for member in as_json(earlier, [])["members"]] == [1, 2, 1]
        (sentence,) = diagnose(earlier._replace(now_ms=earlier.now_ms + 120_000), earlier)
        assert sentence.startswith("7 records are waiting in 1 partition, and none was acknowledged within 120 s")
        assert not await first.acknowledge(ACCEPT, 2)
        (sentence,) = diagnose(await survey(admin, GROUP, earlier.now_ms + 1000), earlier)
        assert "catching up: the lag is 6 records, 1 per second are acknowledged" in sentence


async def test_a_leader_that_does_not_answer_hides_only_its_partition(monkeypatch: pytest.MonkeyPatch) -> None:
    load = leader.SharePartitionLeader._load

    async def load_only_first(self: leader.SharePartitionLeader, *, has_change: bool) -> None:
        await (asyncio.Event().wait() if self.key.partition else load(self, has_change=has_change))

    monkeypatch.setattr(leader, "IDLE_MS", 100)
    async with operated() as (cluster, admin, _):
        monkeypatch.setattr(leader.SharePartitionLeader, "_load", load_only_first)
        await until(
            lambda: sum(len(list(broker.shares.leaders.all_leaders())) for broker in cluster.brokers()) == 1,
            1,
            "the unloading of partition 1",
        )
        facts = await survey(admin, GROUP, cluster.wall_ms())
        assert [partition.lag for partition in facts.partitions] == [7, None]
        assert diagnose(facts)[0].startswith(f"The start offset of {TOPIC}-1 is unavailable")


async def test_only_an_empty_group_is_reset_and_deleted() -> None:
    async with operated() as (cluster, admin, consumer):
        with pytest.raises(ClientError, match="stop them first"):
            await reset(cluster, Scenario.EARLIEST)
        for change in (
            lambda: admin.alter_group_offsets(GROUP, {(TOPIC, 0): 0}),
            lambda: admin.delete_group_offsets(GROUP, [(TOPIC, 0), (TOPIC, 1)]),
            lambda: admin.delete_group(GROUP),
        ):
            with raises_code(ErrorCode.NON_EMPTY_GROUP, BrokerError):
                await change()
        with pytest.raises(BrokerError, match="share group"):
            await admin.remove_members(GROUP, [groups_pb2.LeavingMember(member_id="a")])
        await consumer.leave()
        assert "Start a share consumer" in diagnose(await survey(admin, GROUP, cluster.wall_ms()))[0]
        await reset(cluster, Scenario.SHIFT, 2)
        assert await cluster.offsets() == {0: (3, 7), 1: (0, 0)}
        with pytest.raises(BrokerError, match=f"whole topic: include {TOPIC}-1"):
            await admin.delete_group_offsets(GROUP, [(TOPIC, 0)])
        assert len(cluster.stored_keys()) == 2
        assert not any((await admin.delete_group_offsets(GROUP, list(await admin.group_offsets(GROUP)))).values())
        assert not cluster.stored_keys()
        await admin.delete_group(GROUP)
        assert not await admin.groups()


async def test_a_failed_reset_can_be_repeated_and_skips_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(*_arguments: object, **_options: object) -> None:
        raise UnknownSharePartitionError("injected")

    async with operated() as (cluster, admin, consumer):
        await consumer.leave()
        before = await cluster.offsets()
        with monkeypatch.context() as patch:
            patch.setattr(leader.SharePartitionLeader, "_load", fail)
            with pytest.raises(BrokerError, match="injected"):
                await reset(cluster, Scenario.EARLIEST)
            assert "is unavailable" in diagnose(await survey(admin, GROUP, cluster.wall_ms()))[-1]
            with pytest.raises(ClientError, match="is unavailable"):
                await reset(cluster, Scenario.CURRENT)
        assert await cluster.offsets() == before
        await reset(cluster, Scenario.EARLIEST)
        assert await cluster.offsets() == {0: (0, 10), 1: (0, 0)}


async def test_other_consumers_are_refused_at_once() -> None:
    async with operated() as (cluster, _, share_consumer):
        await share_consumer.leave()
        stub: Any = messaging_pb2_grpc.MessagingServiceStub(cluster.channels.open(cluster.nodes[0].address))
        async with asyncio.timeout(2):
            async with Consumer(bootstrap(cluster), group_id=GROUP) as consumer:
                await consumer.subscribe([TOPIC])
                with pytest.raises(BrokerError, match="is a share group"):
                    await consumer.poll(5)
            async with Consumer(bootstrap(cluster), group_id=GROUP, enable_auto_commit=False) as consumer:
                with pytest.raises(BrokerError) as refusal:
                    await consumer.commit({(TOPIC, 0): 9})
                assert refusal.value.code == ErrorCode.GROUP_ID_NOT_FOUND
            with pytest.raises(grpc.aio.AioRpcError, match="is a share group"):
                await stub.Pull(messaging_pb2.PullRequest(group=GROUP, topics=[TOPIC]), timeout=30)
            stream = stub.Consume()
            await stream.write(
                messaging_pb2.ConsumeRequest(subscribe=messaging_pb2.Subscription(group=GROUP, topics=[TOPIC]))
            )
            with pytest.raises(grpc.aio.AioRpcError, match="is a share group"):
                _ = [response async for response in stream]
        assert await cluster.offsets() == {0: (1, 7), 1: (0, 0)}


async def test_kafka_consumer_groups_leaves_share_groups_alone(capsys: pytest.CaptureFixture[str]) -> None:
    async with operated() as (cluster, admin, consumer):
        await consumer.leave()
        await admin.alter_group_offsets("billing", {(TOPIC, 0): 1})
        capsys.readouterr()
        await kafka_tool._list(bootstrap(cluster), Namespace(state=None, type=None))
        assert capsys.readouterr().out == "billing\n"
        for action in (kafka_tool._describe, kafka_tool._delete_offsets):
            with pytest.raises(ClientError, match="not a consumer group"):
                await action(bootstrap(cluster), Namespace(group=[GROUP], topic=[TOPIC]))
        assert not await kafka_tool._delete(bootstrap(cluster), Namespace(group=[]))
        assert [group.group_id for group in await admin.groups()] == [GROUP]
        request = RequestedReset(None, {}, Scenario.LATEST, 0, -1, None, execute=True)
        assert not await kafka_tool._reset_consumer_groups(bootstrap(cluster), request)
        with pytest.raises(ClientError, match="not a consumer group"):
            await kafka_tool._reset_consumer_groups(bootstrap(cluster), request._replace(groups=[GROUP]))
        assert await cluster.offsets() == {0: (1, 7), 1: (0, 0)}


async def test_kafka_configs_handles_the_settings_of_share_groups(capsys: pytest.CaptureFixture[str]) -> None:
    async with operated() as (_, admin, _):
        group = Entities((GROUPS,), (GROUP,))
        await kafka_configs._alter(admin, group, {"share.delivery.count.limit": "3"}, ())
        await kafka_configs._describe(admin, group, everything=False)
        assert "  share.delivery.count.limit=3 sensitive=false" in capsys.readouterr().out


async def test_the_lag_metrics_include_share_groups(monkeypatch: pytest.MonkeyPatch) -> None:
    first, total = (f'{{consumergroup="{GROUP}",topic="{TOPIC}"{rest}}}' for rest in (',partition="0"', ""))
    monkeypatch.setattr(leader, "IDLE_MS", 1_000)
    async with operated() as (cluster, admin, consumer):
        consumer.disconnect()
        await asyncio.sleep(4)
        metrics = await lag_metrics(cluster)
        assert (metrics[f"current_offset{first}"], metrics[f"lag{first}"], metrics[f"lag_sum{total}"]) == (1, 7, 7)
        assert metrics[f'group_max_lag_seconds{{group="{GROUP}"}}'] == pytest.approx(4, abs=0.5)
        with monkeypatch.context() as patch:
            patch.setattr(reports, "POSITIONS_MAX", 0)
            unknown = await lag_metrics(cluster)
            assert unknown.get(f"lag_sum{total}") != 0
            assert min(unknown.values()) >= 0
        await admin.delete_records(TOPIC, 0, 8)
        assert (await lag_metrics(cluster))[f"lag{first}"] == 2, "deleted records are no lag"
        assert not any(list(broker.shares.leaders.all_leaders()) for broker in cluster.brokers()), "nothing is loaded"
        await admin.delete_topic(TOPIC)
        await admin.create_topic(TOPIC, partitions=2)
        assert cluster.stored_keys()
        assert list(await lag_metrics(cluster)) == [f'members{{consumergroup="{GROUP}"}}']


@pytest.mark.usefixtures("without_threads")
async def test_sessions_and_records_over_the_delivery_limit_are_counted() -> None:
    async with operated() as (cluster, admin, consumer):
        resource = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_GROUP, name=GROUP)
        await admin.alter_configs(resource, set_={"share.delivery.count.limit": "2"})
        broker = cluster.leader(TOPIC)
        await broker.admin.catch_up()
        assert not await consumer.acknowledge(RELEASE, 1)
        assert await consumer.fetch(max_records=1) == {1: 2}
        assert not await consumer.acknowledge(RELEASE, 1)
        facts = await NodeSurvey(broker, broker.environment.disk, broker.environment.counters, dict).facts()
        families = await kafka_names.families(facts, kafka_names.STRIMZI)
        values = {family.name: value for family in families for _, value, *_ in family.samples}
        assert (values["ottla_share_sessions"], values["ottla_share_over_delivery_limit_total"]) == (1, 1)


@pytest.mark.usefixtures("without_threads")
async def test_the_check_and_a_metric_report_given_up_jobs_for_a_day() -> None:
    async def ages_s() -> list[float]:
        broker = cluster.share_coordinator()
        facts = await NodeSurvey(broker, broker.environment.disk, broker.environment.counters, dict).facts()
        families = {family.name: family for family in await kafka_names.families(facts, kafka_names.STRIMZI)}
        return [value for _, value, *_ in families["ottla_share_given_up_age_seconds"].samples]

    async def advance_clocks(seconds: int) -> None:
        for each in cluster.nodes:
            each.clock_off_ms += seconds * 1000
        await until(lambda: all(broker.clock.agrees for broker in cluster.brokers()), 600, "the new time")

    async with operated() as (cluster, _, consumer):
        await cluster.configure_group({"share.delivery.count.limit": "2"})
        assert not await consumer.acknowledge(RELEASE, 1)
        assert not (await check_cluster(bootstrap(cluster), 30)).warnings
        assert not await consumer.acknowledge(RELEASE, *await consumer.fetch(max_records=1))
        node = cluster.node(cluster.share_coordinator().node_id)
        await node.leave()
        node.start()
        await advance_clocks(86_000)
        (warning,) = (await check_cluster(bootstrap(cluster), 60)).warnings
        assert f"'{GROUP}' has given up jobs in the last day" in warning
        assert await ages_s() == [pytest.approx(86_000, abs=100)]
        await advance_clocks(400)
        assert not (await check_cluster(bootstrap(cluster), 60)).warnings
        assert not await ages_s()


async def test_the_check_names_released_jobs_that_hold_back_new_ones() -> None:
    async with share_cluster(defaults="ottla") as cluster:
        CHANNELS.set(cluster.channels)
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(5_001)
        for _ in range(3):
            assert not (await check_cluster(bootstrap(cluster), 30)).warnings
            assert not await consumer.acknowledge(RELEASE, *await consumer.fetch(max_records=10_000))
        (warning,) = (await check_cluster(bootstrap(cluster), 30)).warnings
        assert f"'{GROUP}' gets no new jobs" in warning


async def test_describe_lists_the_latest_offsets_that_were_given_up() -> None:
    async with operated() as (cluster, admin, consumer):
        resource = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_GROUP, name=GROUP)
        await admin.alter_configs(resource, set_={"share.delivery.count.limit": "2"})
        await cluster.leader(TOPIC).admin.catch_up()
        await cluster.produce(5)
        assert not await consumer.acknowledge(RELEASE, 1, 2)
        for _ in range(2 + 2 * 10):
            assert not await consumer.acknowledge(RELEASE, *await consumer.fetch(max_records=1))
        await cluster.node(cluster.share_coordinator().node_id).leave()
        group = await survey(admin, GROUP, cluster.wall_ms())
        assert [partition["given_up"] for partition in as_json(group, [])["partitions"]] == [[*range(5, 15)], []]
        assert f"{TOPIC}-0: the latest offsets that were given up at the delivery limit are 5, 6," in diagnose(group)[0]


@pytest.mark.usefixtures("without_threads")
async def test_the_console_joins_the_reports_of_all_coordinators(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_survey, "TREND_S", 5)
    async with operated() as (cluster, _, consumer), console_sources(cluster, cluster.brokers()[0]) as sources:

        async def shown() -> GroupLagDetail:
            await asyncio.sleep(2)
            state = await sources.survey.current_state()
            return (await sources.groups.groups_of(state, sources.rights_of(ANYBODY)))[GROUP]

        await asyncio.sleep(12)
        await consumer.join()
        state_log = cluster.share_coordinator().replicas.partitions.values()
        ends = [replica.log.log_end_offset for replica in state_log if replica.topic == SHARE_STATE_TOPIC]
        group = await shown()
        assert [(partition.committed_offset, partition.lag) for partition in group.partitions] == [(1, 7), (0, 0)]
        assert (group.summary.is_share, group.summary.members, group.summary.stuck) == (True, 1, True)
        history = await sources.histories.lag_history(await sources.survey.current_state(), [group.summary], 10)
        assert history.lag[-1] == 7
        assert ends == [replica.log.log_end_offset for replica in state_log if replica.topic == SHARE_STATE_TOPIC]
        assert not await consumer.acknowledge(ACCEPT, 2)
        summary = (await shown()).summary
        assert (summary.lag, summary.stuck) == (6, False), "an acknowledgement after the start offset is progress"


@pytest.mark.parametrize("limit", ["shares.core.coordinator.STATES_MAX", "groups.share.groups.GROUPS_MAX"])
async def test_a_principal_cannot_use_up_a_limit_and_everybody_learns_of_the_refusal(
    limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def join(principal: str, group_id: str, epoch: int = 0) -> ShareGroupHeartbeatResponse:
        request = ShareGroupHeartbeatRequest(
            group_id=group_id, member_id="a", member_epoch=epoch, subscribed_topic_names=(TOPIC,)
        )
        service = cluster.leader(OFFSETS_TOPIC).shares.groups
        return await service.heartbeat(ANYBODY._replace(principal=principal), request, MemberClient("c", "/h"))

    monkeypatch.setattr(f"ottla.cluster.{limit}", 5)
    async with share_cluster(state_partitions=1) as cluster:
        CHANNELS.set(cluster.channels)
        await RawShareConsumer(cluster).join()
        for group_id in ("first", "second"):
            await join("User:greedy", group_id)
            await join("User:greedy", group_id, -1)
        with (
            patch.object(RateLimitedLogger, "write") as log,
            pytest.raises(OttlaError, match=r"User:greedy.*`ottla groups delete`") as refusal,
        ):
            await join("User:greedy", "third")
        assert refusal.value.code is ErrorCode.GROUP_MAX_SIZE_REACHED
        assert any("`ottla groups delete`" in call.kwargs.get("reason", "") for call in log.mock_calls)
        (warning,) = (await check_cluster(bootstrap(cluster), 30)).warnings
        assert re.search(r"User:greedy.*`ottla groups delete`", warning)
        assignment = (await join("User:modest", "other")).assignment
        assert assignment.topic_partitions
        async with Admin(bootstrap(cluster)) as admin:
            for group_id in ("first", "second", "third")[: 3 if "STATES" in limit else 2]:
                await admin.delete_group(group_id)
        assert not (await check_cluster(bootstrap(cluster), 30)).warnings
