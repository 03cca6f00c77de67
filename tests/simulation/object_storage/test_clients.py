"""What the SDK, the command line and the metrics show of backups and remote records."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc
import pytest
import structlog
from structlog.testing import capture_logs

from ottla import Admin, Consumer
from ottla.cli import times
from ottla.cli.backup.output import exact_time, follow_restore
from ottla.client.errors import BrokerError, NoBrokerError
from ottla.client.fetching.single_fetch import fetch_once
from ottla.client.records import TopicPartition
from ottla.cluster.console.events.record_texts import HIDDEN, RecordTexts
from ottla.cluster.counters import NodeCounters
from ottla.cluster.listeners.grpc.handlers.admin import backups as grpc_admin
from ottla.cluster.messaging.log_access import lost_records
from ottla.cluster.metrics.backup_names import backup_families
from ottla.cluster.node.node_survey import NodeSurvey
from ottla.cluster.object_storage.backups import verification
from ottla.cluster.object_storage.chains import chain_store
from ottla.cluster.replication.next_record import find_next_record
from ottla.cluster.security.audit.events import AuditEvent
from ottla.cluster.settings.node_config import load
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.acls import Operation
from ottla.kraft.metadata.records import Config, RemoteLogRecord, ResourceType
from ottla.kraft.metadata.remote_config import URL_KEY
from ottla.kraft.metadata.remote_log import RemoteLog
from ottla.v1 import admin_pb2, messaging_pb2
from ottla.wire.messages import describe_configs
from ottla.wire.messages import incremental_alter_configs as kafka
from tests.cluster.security.authorization.secured import (
    BOOTSTRAP,
    CLUSTER,
    EVERYTHING,
    SecuredNode,
    allow,
    secured_node,
)
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.readers import Reader, snapshot
from tests.simulation.object_storage.backed_up import COMPACTED, LIMIT_S, TIERED, URL, BackedUpCluster, connected
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

FIRST = TopicPartition(TOPIC, 0)
ALL_BROKERS = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER)
WITH_PASSWORD = "s3://key:swordfish@bucket/prefix"


@asynccontextmanager
async def with_remote_records() -> AsyncIterator[tuple[BackedUpCluster, Admin]]:
    async with connected() as (cluster, admin):
        await cluster.create(TIERED | {"local.retention.bytes": "100"})
        await cluster.fill(range(40))
        await cluster.until_remote(20)
        yield cluster, admin


async def set_url(node: SecuredNode, url: str) -> Any:
    resource = kafka.AlterConfigsResource(resource_type=4, configs=(kafka.AlterableConfig(name=URL_KEY, value=url),))
    return (await node.call(kafka.IncrementalAlterConfigsRequest(resources=(resource,)))).responses[0]


async def test_readers_name_a_missing_object_and_skip_nothing(caplog: pytest.LogCaptureFixture) -> None:
    async with with_remote_records() as (cluster, admin), Consumer(BOOTSTRAP) as consumer:
        key = cluster.objects()[0]
        stored = cluster.stores.objects.pop(key)
        with pytest.raises(BrokerError, match=key):
            await fetch_once(admin._view, FIRST, 0, 1000)
        consumer.assign([FIRST])
        consumer.seek(FIRST, 0)
        assert await consumer.poll(5) == []
        assert key in str(consumer.last_error)
        assert sum(key in line.getMessage() for line in caplog.records if line.name == "ottla") == 1
        cluster.stores.objects[key] = stored
        assert [(await consumer.poll(LIMIT_S, 1))[0].offset for _ in range(40)] == list(range(40))


async def test_read_replays_remote_records_and_names_a_loss() -> None:
    async with with_remote_records() as (cluster, _):
        for node_id in cluster.ids:
            reader = await snapshot(cluster, node_id)
            assert list(map(int, reader.values)) == list(range(40))
            rest = await snapshot(cluster, node_id, cursor=reader.responses[1].cursor)
            assert rest.values == reader.values[len(reader.responses[1].records) :]
    async with with_remote_records() as (cluster, _):
        cluster.lose_object(0)
        reader = Reader(cluster, cluster.ids[0])
        assert ((await reader.end()).partition(":")[0], reader.values) == ("DATA_LOSS", [])


async def test_pull_continues_after_a_long_outage() -> None:
    async with with_remote_records() as (cluster, admin):

        async def pull() -> list[int]:
            request = messaging_pb2.PullRequest(group="g", topics=[TOPIC], max_wait_ms=20_000)
            reply = await admin._view.ask_messaging(lambda stub, _: stub.Pull(request))
            acks = messaging_pb2.AcknowledgeRequest(group="g", ack=[record.ack_id for record in reply.records])
            if reply.records:
                await admin._view.ask_messaging(lambda stub, _: stub.Acknowledge(acks))
            return [int(record.record.value) for record in reply.records]

        cluster.stores.is_down = True
        for _ in range(2):
            with pytest.raises(NoBrokerError, match="not all partitions of group g could be read"):
                await pull()
        values: list[int] = []
        cluster.stores.is_down = False
        async with asyncio.timeout(LIMIT_S):
            while len(values) < 40:
                values += await pull()
        assert values == list(range(40))


@pytest.mark.parametrize("method", ["Pull", "Consume"])
async def test_grpc_consumers_name_a_loss_and_skip_nothing(method: str) -> None:
    async with connected() as (cluster, admin):
        await cluster.create(TIERED, partitions=2)
        for number in range(2):
            await cluster.fill(range(40), number=number)
            await cluster.until_remote(20, number)
        chain = cluster.replica().remote.chains[0]
        key = [key for key in cluster.objects() if chain.folder in key][1]
        stored, received = cluster.stores.objects[key], {0: list[int](), 1: list[int]()}
        lost = cluster.lose_object(cluster.objects().index(key))

        def ack_ids(records: Any) -> list[str]:
            for record in records:
                received[record.partition].append(int(record.record.value))
            return [record.ack_id for record in records]

        async def consume(stub: Any, _: float) -> str:
            try:
                if method == "Consume":
                    stream, subscription = stub.Consume(), messaging_pb2.Subscription(group="g", topics=[TOPIC])
                    await stream.write(messaging_pb2.ConsumeRequest(subscribe=subscription))
                while len(received[0]) < 40:
                    if method == "Consume":
                        await stream.write(messaging_pb2.ConsumeRequest(ack=ack_ids((await stream.read()).records)))
                    elif acks := ack_ids(
                        (await stub.Pull(messaging_pb2.PullRequest(group="g", topics=[TOPIC]))).records
                    ):
                        await stub.Acknowledge(messaging_pb2.AcknowledgeRequest(group="g", ack=acks))
            except grpc.aio.AioRpcError as error:
                return f"{error.code().name}: {error.details()}"
            return ""

        async with asyncio.timeout(20):
            reason = await admin._view.ask_messaging(consume)
        offsets = f"the offsets {lost.start} to {lost.stop - 1} of {TOPIC}-0"
        assert reason.startswith(f"DATA_LOSS: {offsets} are lost")
        assert "`ottla backup status`" in reason
        assert received == {0: list(range(lost.start)), 1: list(range(40))}
        cluster.stores.objects[key] = stored
        await cluster.until_healthy()
        await asyncio.sleep(lost_records.CHECK_S)
        async with asyncio.timeout(LIMIT_S):
            assert await admin._view.ask_messaging(consume) == ""
        assert received[0] == list(range(40))


@pytest.mark.parametrize("method", ["Pull", "Consume"])
async def test_a_grpc_consumer_that_is_never_idle_names_a_loss(method: str) -> None:
    async with connected() as (cluster, admin):
        await cluster.create(TIERED, partitions=2)
        await cluster.fill(range(40))
        await cluster.until_remote(20)
        cluster.lose_object(0)
        await cluster.write("first", key="first", number=1)

        async def consume(stub: Any, _: float) -> str:
            try:
                if method == "Consume":
                    stream, subscription = stub.Consume(), messaging_pb2.Subscription(group="g", topics=[TOPIC])
                    await stream.write(messaging_pb2.ConsumeRequest(subscribe=subscription))
                pull = messaging_pb2.PullRequest(group="g", topics=[TOPIC], max_wait_ms=20_000)
                while True:
                    reply = await (stream.read() if method == "Consume" else stub.Pull(pull))
                    if acks := [record.ack_id for record in reply.records]:
                        # The next record arrives before this one is acknowledged.
                        await cluster.write("next", key=acks[0], number=1)
                        await asyncio.sleep(0.2)
                        if method == "Consume":
                            await stream.write(messaging_pb2.ConsumeRequest(ack=acks))
                        else:
                            await stub.Acknowledge(messaging_pb2.AcknowledgeRequest(group="g", ack=acks))
            except grpc.aio.AioRpcError as error:
                return f"{error.code().name}: {error.details()}"

        for _ in range(2):
            end_offset = cluster.replica(number=1).high_watermark
            async with asyncio.timeout(20):
                assert (await admin._view.ask_messaging(consume)).startswith("DATA_LOSS: the offsets 0 to")
            assert cluster.replica(number=1).high_watermark > end_offset + 5, "the other partition goes on"


async def test_the_log_names_a_loss_at_which_a_kafka_client_waits() -> None:
    async with with_remote_records() as (cluster, _):
        cluster.lose_object(0)
        structlog.reset_defaults()
        with capture_logs() as lines:
            for _attempt in range(200):
                with pytest.raises(OttlaError):
                    await cluster.fetch_once(0)
                await asyncio.sleep(0.1)
        (line,) = (line["error"] for line in lines if line["event"] == "remote read failed")
        assert line.startswith(f"the offsets 0 to 3 of {TOPIC}-0 cannot be read")
        assert "`ottla backup status`" in line


async def test_a_lookup_by_time_waits_for_a_slow_store() -> None:
    async with connected() as (cluster, admin):
        await cluster.create(TIERED, partitions=8)
        for number in range(8):
            await cluster.fill(range(14), number=number)
            await cluster.until_remote(2, number)
        cluster.stores.latency_s = 0.3
        offsets = await admin.offsets({(TOPIC, number): 1 for number in range(8)})
        assert [result.offset for result in offsets.values()] == [0] * 8


async def test_a_group_behind_the_local_log_has_a_lag_in_seconds() -> None:
    async with with_remote_records() as (cluster, _):
        record = await find_next_record(cluster.replica(), 3)
        assert record.offset == 3
        assert record.timestamp_ms > 0


async def test_restore_points_are_listed_and_verified_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(verification, "PART_S", 0)
    monkeypatch.setattr(chain_store, "WINDOW_CHUNKS", 2)
    monkeypatch.setattr(grpc_admin, "ENTRIES_MAX", 1)
    async with with_remote_records() as (cluster, admin):
        first, second = await admin.create_restore_point(), await admin.create_restore_point()
        cluster.stores.objects[f"{URL}/restore-points/forged/1-{'9' * 20}-1-1-1-0-{'0' * 16}"] = b"", 0
        listed = await admin.restore_points()
        assert (list(listed.restore_points), listed.omitted) == ([second], 2)
        assert list((await admin.restore_points(at_ms=first.time_ms)).restore_points) == [first]
        sizes: list[int] = []
        assert await admin.verify_restore_point(first.key, on_progress=sizes.append) == []
        assert max(sizes) < sum(sizes) == first.size_bytes
        for key in cluster.objects():
            stored = cluster.stores.objects.pop(key)
            (problem,) = await admin.verify_restore_point(first.key)
            assert key in problem
            cluster.stores.objects[key] = stored


def test_a_printed_time_is_read_back_exactly() -> None:
    times_ms = [*range(1_800_000_000_000, 1_800_000_001_000), *range(2_150_000_000_000, 2_150_000_001_000)]
    assert [times.time_ms(exact_time(time_ms), "--at") for time_ms in times_ms] == times_ms


@pytest.mark.parametrize("own_url", ["", "s3://other"])
async def test_the_wait_for_a_restore_shows_problems_and_ends(own_url: str, capsys: pytest.CaptureFixture[str]) -> None:
    async with with_remote_records() as (source, admin):
        await source.create(COMPACTED, "table")
        await source.write(1, topic="table")
        point = await admin.create_restore_point()
    async with connected(seed=2, stores=source.stores, url=own_url) as (cluster, admin), asyncio.timeout(LIMIT_S):
        events: list[AuditEvent] = []
        cluster.broker.object_storage.on_audit_event.add(events.append)
        await admin.restore(URL, validate_only=True)
        await admin.restore(URL)
        assert [(event.event, event.detail) for event in events] == [("restore", f"everything from {URL}/{point.key}")]
        cluster.stores.is_down = True
        asyncio.get_running_loop().call_later(5, setattr, cluster.stores, "is_down", False)
        status = await follow_restore(admin, json=False)
        assert "the store answered 503" in capsys.readouterr().err
        assert (status.downloading_partitions, status.depends_on_source) == (0, not own_url)


async def test_the_settings_show_the_url_only_to_those_who_may_change_it() -> None:
    async with secured_node() as node, Admin(BOOTSTRAP) as admin:
        await node.set_acls(EVERYTHING)
        await admin.alter_configs(ALL_BROKERS, set_={URL_KEY: URL})
        record = Config(resource_type=ResourceType.BROKER, name="", key=URL_KEY, value=URL)
        broker = describe_configs.DescribeConfigsResource(resource_type=4, resource_name="1", configuration_keys=None)
        request = describe_configs.DescribeConfigsRequest(resources=(broker,), include_synonyms=True)
        for acls in (EVERYTHING, [allow(Operation.DESCRIBE_CONFIGS, CLUSTER)]):
            await node.set_acls(acls)
            in_console = RecordTexts(node.broker.image, node.broker.authorizer, ANYBODY).describe_record(record)
            for answer in (await admin.configs(ALL_BROKERS), await node.call(request), in_console):
                assert URL_KEY in str(answer) or answer == HIDDEN
                assert (URL in str(answer)) == (acls is EVERYTHING)


async def test_a_backup_that_never_worked_is_overdue_and_its_details_need_a_right() -> None:
    async with secured_node() as node, Admin(BOOTSTRAP) as admin:
        survey = NodeSurvey(node.broker, node.node(1).disk, NodeCounters(), dict)
        await node.set_acls(EVERYTHING)
        assert not (await admin.backup_status()).enabled
        await admin.log_dir(1)
        assert not list(backup_families(await survey._backup()))
        assert "runtime" not in vars(node.broker.object_storage)

        await admin.alter_configs(ALL_BROKERS, set_={URL_KEY: URL, "backup.interval.ms": "1000"})
        node.stores.is_down = True
        assert not (await admin.backup_status()).overdue
        with pytest.raises(BrokerError, match="503"):
            await admin.create_restore_point(70)
        facts = await survey._backup()
        assert facts.age_ms > 60_000
        assert facts.failed_requests
        for acls in (EVERYTHING, [allow(Operation.DESCRIBE, CLUSTER)]):
            await node.set_acls(acls)
            status, logs = await admin.backup_status(), str(await admin.log_dir(1))
            assert status.overdue
            assert status.problems
            assert "cannot upload" in logs
            record = RemoteLogRecord(
                topic_id=node.broker.image.topics_by_name["orders"].topic_id, partition=0, log=RemoteLog()
            )
            text = RecordTexts(node.broker.image, node.broker.authorizer, ANYBODY).describe_record(record)
            assert {URL in str(status), URL in logs, text != HIDDEN} == {acls is EVERYTHING}


async def test_a_wrong_url_is_refused_without_its_credentials() -> None:
    with pytest.raises(OttlaError, match="without a user") as at_start:
        load(None, {"OTTLA_REMOTE_STORAGE_URL": WITH_PASSWORD}, ())
    async with secured_node() as node, Admin(BOOTSTRAP) as admin:
        await node.set_acls(EVERYTHING)
        with pytest.raises(BrokerError, match="without a user") as in_restore:
            await admin.restore(WITH_PASSWORD)
        node.stores.is_down = True
        invalid, unreachable = await set_url(node, WITH_PASSWORD), await set_url(node, URL)
        assert invalid.error_code == unreachable.error_code == ErrorCode.INVALID_CONFIG
        assert "503" in unreachable.error_message
        assert "swordfish" not in f"{at_start.value} {in_restore.value} {invalid}"
