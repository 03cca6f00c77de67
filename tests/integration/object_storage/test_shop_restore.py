"""examples/shop on a secure cluster loses all disks, and continues after a restore from SeaweedFS."""

import asyncio
import json
import random
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from zlib import crc32

import confluent_kafka
import pytest
from sqlalchemy import NullPool, create_engine, text

import ottla
import ottla.sync
from benchmarks.seaweedfs import SeaweedFs
from ottla.client.offsets import OffsetSpec
from ottla.client.security.user_login import UserLogin
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.local.security_files import random_password
from tests.integration.day.books import Books, differences
from tests.integration.day.machines import EXAMPLE, Program
from tests.integration.forked_hosts import until
from tests.integration.node_logs import assert_quiet
from tests.integration.object_storage.readers import JavaReader, LibrdkafkaReader, Reader, RecordDigest, expect_records
from tests.integration.operations.commands import ottla as run_ottla
from tests.ottla.database.postgres import Postgres
from tests.support.timeouts import LIMIT_S, LONG_LEASE

pytestmark = [
    pytest.mark.level("nightly"),
    pytest.mark.needs("seaweedfs", "postgresql", "java"),
    pytest.mark.timeout(900),
]

TOPICS = {"orders": 6, "payments": 6, "ledger": 1, "reminders": 1}
RIGHTS = (
    # Both programs send what is in the outbox.
    "User:shop --producer --topic orders --topic payments",
    "User:billing --producer --topic orders --topic payments",
    "User:billing --handler --topic orders --topic payments --group billing",
    "User:reports --consumer --topic ledger --group java --group librdkafka",
)
PROGRAMS = {"shop": ["shop.py"], "billing": ["-m", "ottla", "run", "billing:app"]}
BLOCK_CUSTOMERS = "ALTER TABLE payments ADD CONSTRAINT blocked CHECK (customer NOT LIKE '%7') NOT VALID"
DELAY_S = 45
"""It must outlast the writing of one restore point."""


@pytest.fixture
def cluster(tmp_path: Path, bucket_url: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalCluster]:
    settings = {"remote.storage.url": bucket_url, "backup.interval.ms": "3600000", **LONG_LEASE}
    base_port = free_base_port(3, random.Random())
    cluster = LocalCluster.init(tmp_path / "cluster", base_port=base_port, settings=settings, secure=True)
    try:
        asyncio.run(cluster.up())
        monkeypatch.setenv("OTTLA_CLIENT_CONFIG", str(cluster.security.admin_file))
        yield cluster
    finally:
        cluster.down()
        assert_quiet(node.log for node in cluster.nodes)


@pytest.fixture
def database_url() -> Iterator[str]:
    postgres = Postgres.found()
    postgres.start()
    try:
        yield postgres.database()
    finally:
        postgres.remove()


class Shop:
    """The example's programs and two Kafka consumers, with their own users."""

    def __init__(self, cluster: LocalCluster, database_url: str, folder: Path) -> None:
        self._cluster = cluster
        self._database_url = database_url
        self._folder = folder
        self._books = Books(database_url)
        kafka = ",".join(node.kafka for node in cluster.nodes)
        self.logins = {
            user: UserLogin(user, random_password(), cluster.security.ca, cluster.bootstrap, kafka)
            for user in (*PROGRAMS, "reports")
        }

    def create_topics_and_users(self) -> None:
        with ottla.sync.Admin() as admin:
            for topic, partitions in TOPICS.items():
                admin.create_topic(topic, partitions=partitions)
            for login in self.logins.values():
                admin.set_password(login.user, login.password.reveal())
        for rights in RIGHTS:
            run_ottla(self._cluster, f"acls add --allow {rights}")

    def leave_work_undone(self) -> None:
        """Run until some orders are charged, some wait for a retry, and some are unread.

        The programs stop before the restore point, because the outbox does not send a record a second time.
        """
        with self._running("shop"):
            self._wait_for_orders()
            self._execute(BLOCK_CUSTOMERS)
            with self._running("billing"):
                until(lambda: self._books.counts().receipts >= 30)
                until(self.pending_retries)
            self._wait_for_orders()

    def finish_work(self) -> None:
        """Take more orders, and check that each has one payment and one receipt, in its customer's sequence."""
        books = self._books
        self._execute("ALTER TABLE payments DROP CONSTRAINT blocked")
        with self._running("billing"):
            with self._running("shop"):
                self._wait_for_orders()
            until(lambda: books.counts().receipts >= sum(map(len, books.valid().values())))
        assert differences("payment", books.valid(), books.payments()) == []
        assert differences("receipt", books.valid(), books.receipts()) == []

    def pending_retries(self) -> object:
        return json.loads(run_ottla(self._cluster, "retries list billing --json"))

    def read_ledger(self, expected: list[RecordDigest]) -> None:
        """Let both Kafka consumers continue at their groups' offsets, and commit."""
        login = self.logins["reports"]
        with (
            closing(JavaReader(login.java_settings(), "ledger", self._folder)) as java,
            closing(LibrdkafkaReader(login.librdkafka_settings(), "ledger")) as librdkafka,
        ):
            for reader in list[Reader]((librdkafka, java)):
                reader.subscribe()
                expect_records(reader, expected)
                reader.commit_and_leave()

    @contextmanager
    def _running(self, name: str) -> Iterator[None]:
        environment = {
            "OTTLA_CLIENT_CONFIG": str(self.logins[name].write_client_files(self._folder)),
            "SHOP_DATABASE": self._database_url,
            "SHOP_CHECK_S": "0",
            "SHOP_PAUSE_S": "0.1",
        }
        program = Program(PROGRAMS[name], EXAMPLE, self._folder / f"{name}.log", environment)
        try:
            yield
            asyncio.run(program.stop(LIMIT_S))
        finally:
            program.kill()

    def _wait_for_orders(self) -> None:
        orders = self._books.counts().orders
        until(lambda: self._books.counts().orders >= orders + 30)

    def _execute(self, statement: str) -> None:
        with create_engine(self._database_url, poolclass=NullPool).begin() as connection:
            connection.execute(text(statement))


def ledger_producer(cluster: LocalCluster) -> confluent_kafka.Producer:
    login = cluster.security.admin_login(cluster.bootstrap, ",".join(node.kafka for node in cluster.nodes))
    settings = {"transactional.id": "ledger", "transaction.timeout.ms": 900_000, "log_level": 0}
    producer = confluent_kafka.Producer({**login.librdkafka_settings(), **settings})
    producer.init_transactions(LIMIT_S)
    return producer


def begin_transaction(producer: confluent_kafka.Producer, *values: bytes) -> list[RecordDigest]:
    messages: list[confluent_kafka.Message] = []
    producer.begin_transaction()
    for value in values:
        producer.produce("ledger", value, on_delivery=lambda _, message: messages.append(message))
    producer.flush(LIMIT_S)
    assert [message.error() for message in messages] == [None] * len(values)
    return [RecordDigest(message.offset() or 0, crc32(value)) for message, value in zip(messages, values, strict=True)]


def leave_transaction_open(cluster: LocalCluster, shop: Shop) -> list[RecordDigest]:
    """Return the committed records of the ledger that its groups have not read."""
    producer = ledger_producer(cluster)
    first, *unread = begin_transaction(producer, b"read", b"unread")
    producer.commit_transaction(LIMIT_S)
    with ottla.sync.Admin() as admin:
        for group in ("java", "librdkafka"):
            admin.alter_group_offsets(group, {("ledger", 0): 0})
    shop.read_ledger([first])
    begin_transaction(producer, b"never committed")
    with ottla.sync.Producer() as plain:
        return [*unread, RecordDigest(plain.send_and_wait("ledger", b"behind it").offset, crc32(b"behind it"))]


def contents(cluster: LocalCluster, shop: Shop) -> dict[str, object]:
    """Return what must be the same after the restore."""
    with ottla.sync.Admin() as admin:
        offsets = {group: admin.group_offsets(group) for group in ("billing", "java", "librdkafka")}
        for committed in (*offsets["java"].values(), *offsets["librdkafka"].values()):
            assert committed is not None
            assert committed.leader_epoch >= 0
        access = {"acls": sorted(map(str, admin.acls())), "users": admin.users()}
    records = {
        topic: sorted(run_ottla(cluster, f"consume {topic} --from-beginning --exit --json").splitlines())
        for topic in ("orders", "payments")
    }
    assert min(map(len, records.values())) >= 30
    return {**offsets, **access, **records, "retries": shop.pending_retries()}


def delivered_reminders(admin: ottla.sync.Admin) -> int:
    return admin.offsets({("reminders", 0): OffsetSpec.LATEST})["reminders", 0].offset


def files_with_credentials(folder: Path, seaweedfs: SeaweedFs) -> list[Path]:
    secrets = [seaweedfs.environment[name].encode() for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")]
    files = filter(Path.is_file, folder.rglob("*"))
    return [path for path in files if any(secret in path.read_bytes() for secret in secrets)]


def test_the_shop_continues_after_the_loss_of_all_disks(
    cluster: LocalCluster, database_url: str, bucket_url: str, seaweedfs: SeaweedFs, tmp_path: Path
) -> None:
    shop = Shop(cluster, database_url, tmp_path)
    shop.create_topics_and_users()
    shop.leave_work_undone()
    unread = leave_transaction_open(cluster, shop)
    before = contents(cluster, shop)
    with ottla.sync.Admin() as admin, ottla.sync.Producer() as producer:
        producer.send_and_wait("reminders", b"please pay", delay=DELAY_S)
        admin.create_restore_point(LIMIT_S)
        assert delivered_reminders(admin) == 0
        assert [transaction.state for transaction in admin.transactions()] == ["Ongoing"]

    for node in cluster.nodes:
        cluster.kill(node.node_id)
    assert files_with_credentials(cluster.folder, seaweedfs) == []
    for node in cluster.nodes:
        shutil.rmtree(cluster.folder / f"node{node.node_id}")
    asyncio.run(cluster.up())
    assert "billing" not in run_ottla(cluster, "users list")
    run_ottla(cluster, f"restore --from {bucket_url}")

    assert contents(cluster, shop) == before
    reports = ottla.ClientConfig(shop.logins["reports"].sdk_settings())
    with pytest.raises(ottla.BrokerError) as refusal, ottla.sync.Producer(reports) as producer:
        producer.send_and_wait("ledger", b"forged")
    assert refusal.value.code.name.endswith("AUTHORIZATION_FAILED")
    restarted = ledger_producer(cluster)
    unread += begin_transaction(restarted, b"after the restore")
    restarted.commit_transaction(LIMIT_S)
    shop.read_ledger(unread)
    shop.finish_work()
    with ottla.sync.Admin() as admin:
        until(lambda: delivered_reminders(admin))
        assert not admin.backup_status().depends_on_source
    assert run_ottla(cluster, "consume reminders --from-beginning --exit") == "please pay\n"
    run_ottla(cluster, "backup verify")
    cluster.down()
    assert files_with_credentials(cluster.folder, seaweedfs) == []
