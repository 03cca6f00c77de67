"""Nodes and clients of this version continue with the data of earlier releases."""

import asyncio
import json
import shutil
import tarfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

import confluent_kafka
import grpc
import pytest

import ottla
from ottla.client.records import TopicPartition
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL, MIN_METADATA_LEVEL
from ottla.local.cluster import LocalCluster
from ottla.retries import topic_names
from ottla.v1 import admin_pb2, messaging_pb2, messaging_pb2_grpc
from tests.integration.conftest import running
from tests.integration.formats import contents
from tests.integration.groups_lab import until
from tests.integration.operations.commands import ottla as command
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("ci")

FOLDER = Path(__file__).parent
STARTED_MS = time.time_ns() // 1_000_000
FIRST_WITH_BACKUP = 3


class Source(NamedTuple):
    """Where a cluster has its data from: a release's data directories, or only its backup."""

    release: str
    is_backup: bool


def since(first: str) -> pytest.MarkDecorator:
    """Run a test on the data of this release and of all later ones."""
    releases = list(contents.METADATA_LEVELS)
    # With the newest first, a source has the same index in all tests, so pytest starts its cluster only once.
    sources = []
    for release in reversed(releases[releases.index(first) :]):
        sources.append(pytest.param(Source(release, is_backup=False), id=release))
        if contents.METADATA_LEVELS[release] >= FIRST_WITH_BACKUP:
            nightly = pytest.mark.level("nightly")
            sources.append(pytest.param(Source(release, is_backup=True), id=f"{release}-restored", marks=nightly))
    return pytest.mark.parametrize("source", sources, scope="module")


@pytest.fixture(scope="module")
def recorded(source: Source, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """Three nodes of this version on the data of an earlier one."""
    folder = tmp_path_factory.mktemp("recorded") / "cluster"
    with tarfile.open(FOLDER / f"{source.release}.tar.xz") as packed:
        packed.extractall(folder, filter="data")
    store = folder / contents.BACKUP
    if source.is_backup:
        for data_directory in folder.glob("node*"):
            shutil.rmtree(data_directory)
    with contextmanager(running)(folder, contents.SETTINGS | contents.ACCESS) as cluster:
        if store.exists():
            # The metadata names the folder in which the release was recorded.
            with ottla.sync.Admin(cluster.bootstrap) as admin:
                all_brokers = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER)
                admin.alter_configs(all_brokers, set_={"remote.storage.url": store.as_uri()})
        if source.is_backup:
            command(cluster, f"restore --from {store.as_uri()}")
        yield cluster


def test_each_archive_is_tested() -> None:
    assert {path.name.removesuffix(".tar.xz") for path in FOLDER.glob("*.tar.xz")} == contents.METADATA_LEVELS.keys()


@since("9205a4b")
def test_records_offsets_and_settings_are_there(recorded: LocalCluster, source: Source) -> None:
    async def check() -> None:
        async with ottla.Admin(recorded.bootstrap) as admin, ottla.Consumer(recorded.bootstrap) as consumer:
            consumer.assign([("orders", 0), ("orders", 1), ("prices", 0), ("reminders", 0)], start="earliest")
            found: dict[str, list[ottla.ConsumerRecord]] = {"orders": [], "prices": [], "reminders": []}
            prices = {article.encode(): price.encode() for article, price in contents.PRICES.items()}
            async with asyncio.timeout(LIMIT_S):
                while (
                    len(found["orders"]) < len(contents.ORDERS)
                    or len(found["reminders"]) < 2
                    or prices.items() - {(record.key, record.value) for record in found["prices"]}
                ):
                    for record in await consumer.poll(1.0):
                        found[record.topic].append(record)
            assert sorted(int(each.value or b"") for each in found["orders"]) == list(contents.ORDERS)
            assert {each.headers for each in found["orders"]} == {(("shop", b"north"),)}
            assert {each.key: each.value for each in found["prices"]} == prices
            assert [each.value for each in found["reminders"]] == [b"published", contents.DELAYED.encode()]
            (quota,) = await admin.client_quotas({"client-id": "shop"})
            assert list(quota.rates.values()) == [contents.QUOTA]
            group = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_GROUP, name="billing")
            assert contents.SESSION_MS in {each.value for each in await admin.configs(group)}
        async with ottla.Consumer(recorded.bootstrap, group_id="billing") as consumer:
            where = TopicPartition("orders", 0)
            found_offset = (await consumer.committed([where]))[where]
            assert (found_offset.offset, found_offset.metadata) == (contents.COMMITTED, contents.METADATA)

    asyncio.run(check())
    stored_level = max(contents.METADATA_LEVELS[source.release], MIN_METADATA_LEVEL)
    level = LATEST_METADATA_LEVEL if source.is_backup else stored_level
    described = command(recorded, "cluster describe")
    assert f"metadata level {level}" in described
    assert ("Kafka's defaults:" in described) == (contents.METADATA_LEVELS[source.release] < 8)
    assert "stock" in command(recorded, "groups list")
    command(recorded, "cluster check --wait 60s")


@since("e9a731ee")
def test_users_and_acls_are_there(recorded: LocalCluster) -> None:
    with ottla.sync.Admin(recorded.bootstrap) as admin:
        (user,), (acl,) = admin.users(), admin.acls()
    assert user.name == contents.USER
    assert user.credentials
    assert (acl.principal, acl.resource_name) == (f"User:{contents.USER}", "orders")
    assert (acl.operation, acl.permission) == (admin_pb2.ACL_OPERATION_READ, admin_pb2.ACL_PERMISSION_ALLOW)


@since("4721172f")
def test_the_store_with_the_only_copy_of_records_cannot_be_unset(recorded: LocalCluster) -> None:
    all_brokers = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER)
    with ottla.sync.Admin(recorded.bootstrap) as admin, pytest.raises(ottla.OttlaError, match="tiered-payments-0"):
        admin.alter_configs(all_brokers, unset=["remote.storage.url"], validate_only=True)


@since("4721172f")
def test_the_old_restore_points_verify_and_a_new_one_does(recorded: LocalCluster) -> None:
    with ottla.sync.Admin(recorded.bootstrap) as admin:
        *_, old = (point for point in admin.restore_points().restore_points if point.time_ms < STARTED_MS)
        command(recorded, f"backup verify --cluster-id {old.cluster_id} --at {old.time_ms}")
        new = admin.create_restore_point(LIMIT_S)
        command(recorded, f"backup verify --cluster-id {new.cluster_id}")
    assert old.size_bytes > 0


@since("9205a4b")
async def test_the_app_handles_what_its_earlier_version_had_not_finished(
    recorded: LocalCluster, source: Source
) -> None:
    groups = ("shop", *(contents.OLD_GROUPS if contents.METADATA_LEVELS[source.release] <= 2 else ()))
    logs = {f"{topic_names.retry_log(group, 'orders')}-{partition}" for group in groups for partition in (0, 1)}
    for node in recorded.nodes:
        folders = {path.name for path in (node.folder / f"node{node.node_id}").glob("shop*")}
        assert folders == logs | {f"{topic_names.dead_letters(group)}-0" for group in groups}
    for group in groups:
        await _finish_orders(recorded, group)


async def _finish_orders(recorded: LocalCluster, group: str) -> None:
    app = ottla.App(group, bootstrap=recorded.bootstrap)
    headers = set()
    attempts: dict[int, int] = {}

    @app.listen("orders")
    async def handle(order: int, message: ottla.Message) -> None:
        attempts[order] = message.attempt
        headers.add(message.headers)

    redriven = {*contents.DEAD, contents.NEW_VALUE} - {contents.DISCARDED, contents.EDITED}
    async with app, ottla.DeadLetters(group, bootstrap=recorded.bootstrap) as dead_letters:
        before = {contents.UNFINISHED, *contents.RETRIED}
        await until(lambda: attempts.keys() == before, "the unfinished orders are handled")
        assert {order: attempts[order] for order in contents.RETRIED} == dict.fromkeys(contents.RETRIED, 2)
        assert await dead_letters.redrive(await dead_letters.find()) == len(redriven)
        await until(lambda: attempts.keys() == before | redriven, "the dead letters are handled")
    assert headers == {(("shop", b"north"),)}


async def _values(consumer: ottla.Consumer, topic: str, last: bytes) -> list[bytes | None]:
    """Read a topic from its start up to a value."""
    consumer.assign([(topic, 0)], start="earliest")
    values: list[bytes | None] = []
    async with asyncio.timeout(LIMIT_S):
        while last not in values:
            values += [record.value for record in await consumer.poll(1.0)]
    return values


@since("4721172f")
async def test_only_committed_transactions_count_on_the_disks_and_in_the_store(recorded: LocalCluster) -> None:
    # The coordinator aborts the open transaction for the new producer, unless it has done so after the timeout.
    producer = ottla.Producer(recorded.bootstrap, transactional_id=contents.TRANSACTIONAL_ID)
    async with producer, producer.transaction() as transaction:
        for topic in contents.PAYMENTS:
            await transaction.send(topic, b"new")
    committed = [value for value in contents.TRANSACTIONS if value.startswith(b"committed")]
    async with ottla.Consumer(recorded.bootstrap, isolation_level="read_committed") as consumer:
        for topic in contents.PAYMENTS:
            assert await _values(consumer, topic, b"new") == [*committed, b"new"], topic
    assert await _offset(recorded, "audit") == contents.TRANSACTIONS.index(committed[-1])


async def _offset(cluster: LocalCluster, group: str) -> int | None:
    async with ottla.Admin(cluster.bootstrap) as admin:
        (committed,) = (await admin.group_offsets(group, [TopicPartition("orders", 0)])).values()
    return None if committed is None else committed.offset


@since("7b7be208")
def test_a_share_group_still_names_the_record_that_it_gave_up(recorded: LocalCluster) -> None:
    (group,) = json.loads(command(recorded, "groups describe testers --json"))
    assert [partition["given_up"] for partition in group["partitions"]] == [[contents.JOBS.index(contents.POISON)]]


@since("bba470cf")
def test_a_share_group_gets_only_its_unfinished_records(recorded: LocalCluster) -> None:
    with ottla.sync.Producer(recorded.bootstrap) as producer:
        producer.send_and_wait("jobs", b"new")
    settings = {"bootstrap.servers": recorded.nodes[0].kafka, "group.id": "workers"}
    deliveries: dict[bytes | None, int | None] = {}
    deadline_s = time.perf_counter() + LIMIT_S
    with closing(confluent_kafka.ShareConsumer(settings)) as consumer:
        consumer.subscribe(["jobs"])
        while b"new" not in deliveries:
            assert time.perf_counter() < deadline_s, deliveries
            deliveries |= {job.value(): job.delivery_count() for job in consumer.poll(0.2)}
    assert deliveries == {b"released": 2, b"new": 1}


@since("4721172f")
async def test_a_large_value_is_there(recorded: LocalCluster) -> None:
    store = (recorded.folder / contents.VALUES).as_uri()
    config = ottla.ClientConfig({"bootstrap.servers": recorded.bootstrap, "claim.check.url": store})
    async with ottla.Consumer(config) as consumer:
        assert len(await _values(consumer, "scans", contents.LARGE_VALUE)) == 1


@since("82528f21")
async def test_an_offset_with_its_own_retention_is_there(recorded: LocalCluster) -> None:
    assert await _offset(recorded, "archive") == contents.RETAINED


@since("00612b3d")
async def test_a_size_limit_above_the_maximum_is_described_as_it_was_set(recorded: LocalCluster) -> None:
    async with ottla.Admin(recorded.bootstrap) as admin:
        configs = await admin.configs(admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_TOPIC, name="scans"))
    assert {config.name: config.value for config in configs}["max.message.bytes"] == contents.MAX_MESSAGE_BYTES


@since("213537ca")
async def test_an_indexed_active_segment_is_readable_and_its_topic_counts_as_grown(recorded: LocalCluster) -> None:
    async with ottla.Consumer(recorded.bootstrap) as consumer:
        clicks = [b"%d" % click for click in range(contents.CLICKS)]
        assert await _values(consumer, "clicks", clicks[-1]) == clicks
        consumer.seek(("clicks", 0), 100)
        assert (await consumer.poll(LIMIT_S))[0].value == b"100"
    async with ottla.Admin(recorded.bootstrap) as admin:
        (topic,) = await admin.topics(["clicks"])
    assert topic.original_partitions == 1 < len(topic.partitions)


@since("213537ca")
def test_a_cursor_continues_only_with_its_keys(recorded: LocalCluster) -> None:
    with ottla.sync.Table("seats", recorded.bootstrap, allow_expiry=True) as seats:
        cursor = seats[contents.SEAT].decode()
    with grpc.insecure_channel(recorded.nodes[0].grpc) as channel:

        def read(key: bytes) -> list[bytes]:
            request = messaging_pb2.ReadRequest(topic="seats", key=key, cursor=cursor, stop_when_caught_up=True)
            responses = messaging_pb2_grpc.MessagingServiceStub(channel).Read(request, timeout=LIMIT_S)
            return [received.record.key for response in responses for received in response.records]

        assert read(contents.SEAT) == [contents.SEAT]
        with pytest.raises(grpc.RpcError, match="needs the key"):
            read(b"other")


@since("7b7be208")
def test_a_pulled_group_gets_its_nacked_and_its_leased_job_again(recorded: LocalCluster) -> None:
    reasons: dict[bytes, str] = {}
    deadline_s = time.perf_counter() + LIMIT_S
    with grpc.insecure_channel(recorded.nodes[0].grpc) as channel:
        stub = messaging_pb2_grpc.MessagingServiceStub(channel)
        request = messaging_pb2.PullRequest(group="couriers", topics=["parcels"], max_records=10, max_wait_ms=1000)
        while len(reasons) < 2:
            assert time.perf_counter() < deadline_s, reasons
            jobs = stub.Pull(request, timeout=LIMIT_S).records
            reasons |= {job.record.value: job.last_failure.name for job in jobs}
    _, returned, leased = contents.PARCELS
    assert reasons.keys() == {returned, leased}
    assert reasons[returned] == contents.NACK_REASON


@since("7b7be208")
def test_the_choice_of_defaults_and_the_message_of_a_topic_are_there(recorded: LocalCluster) -> None:
    all_brokers = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER)
    topic = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_TOPIC, name="parcels")
    with ottla.sync.Admin(recorded.bootstrap) as admin:
        values = {config.name: config.value for each in (all_brokers, topic) for config in admin.configs(each)}
    assert (values["cluster.defaults"], values["console.protobuf.message"]) == ("ottla", contents.PROTOBUF_MESSAGE)


@since("9f4f0f3a")
async def test_scheduled_records_appear_unless_they_were_cancelled(recorded: LocalCluster) -> None:
    async with ottla.Consumer(recorded.bootstrap) as consumer:
        values = await _values(consumer, "alarms", contents.CART_TIMER)
    first, _, third = contents.ALARMS
    once = [value for value in values if value != contents.YEARLY.encode()]
    assert once == [contents.CART_JOB, first, third, contents.CART_TIMER]
    async with ottla.Admin(recorded.bootstrap) as admin, ottla.State("carts", recorded.bootstrap) as carts:
        (yearly,) = (await admin.list_scheduled("alarms", name=contents.YEARLY)).records
        assert (yearly.cron, yearly.time_zone) == (contents.CRON, contents.TIME_ZONE)
        assert await carts.get(contents.CART) == contents.CART_STATE


@since("9f4f0f3a")
def test_a_group_is_still_paused_limited_and_purged(recorded: LocalCluster) -> None:
    with ottla.sync.Admin(recorded.bootstrap) as admin:
        group = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_GROUP, name="mailers")
        limit = {config.name: config.value for config in admin.configs(group)}["max.in.progress"]
        assert limit == str(contents.MAX_IN_PROGRESS)
        assert admin.resume_group("mailers") is not None
    deadline_s = time.perf_counter() + LIMIT_S
    with grpc.insecure_channel(recorded.nodes[0].grpc) as channel:
        stub = messaging_pb2_grpc.MessagingServiceStub(channel)
        request = messaging_pb2.PullRequest(group="mailers", topics=["emails"], max_records=10, max_wait_ms=1000)
        while not (jobs := stub.Pull(request, timeout=LIMIT_S).records):
            assert time.perf_counter() < deadline_s
    assert [job.record.value for job in jobs] == [contents.EMAILS[1]]


@since("9f4f0f3a")
async def test_a_segment_that_was_cut_has_its_remaining_records(recorded: LocalCluster) -> None:
    async with ottla.Consumer(recorded.bootstrap) as consumer:
        assert await _values(consumer, "videos", contents.FRAMES[-1]) == contents.FRAMES[contents.FIRST_FRAME :]
