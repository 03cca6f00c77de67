"""Each Kafka client gets exactly the expected records from unusual logs, and then the next record that is written."""

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from uuid import uuid4

import pytest

from ottla.local.cluster import LocalCluster
from ottla.sync import Admin
from tests.compat.clients import awkward_logs as logs
from tests.compat.clients.awkward_logs import Log
from tests.compat.clients.roles import Client, Role, playing
from tests.compat.target import Target
from tests.integration.conftest import running
from tests.support.timeouts import LIMIT_S, LONG_LEASE

pytestmark = pytest.mark.level("nightly")

SETTINGS = {"log.retention.check.interval.ms": "200", "group.initial.rebalance.delay.ms": "0", **LONG_LEASE}
AT_THE_END_S = 1.0
"""The time in which a client fetches at the end of the log. No request shows that it has."""


def local(log: Log, admin: Admin) -> None:
    """Leave the log on the disks."""


def tiered(log: Log, admin: Admin) -> None:
    """Move all stable records to the object store."""
    log.configure({"remote.storage.enable": "true", "local.retention.ms": "1"})
    log.upload()
    leader = log.target.metadata(log.topic).topics[0].partitions[0].leader_id
    last_offset, _ = log.expected(0)[-1]

    def is_remote() -> bool:
        replicas = admin.log_dir(leader, [log.topic]).replicas
        return any(replica.partition == 0 and replica.local_start_offset > last_offset for replica in replicas)

    log.target.until(is_remote)


def restored(log: Log, admin: Admin) -> None:
    """Replace the topic by a restored copy, in which the open transactions are aborted."""
    log.upload()
    name = log.target.name()
    admin.restore(topic=log.topic, new_name=name, keep_in_store=True)
    abort_open_transactions(log)
    log.topic = name
    log.target.until(lambda: not log.target.metadata(name).topics[0].error_code and log.end_offset() > 0)


def abort_open_transactions(log: Log) -> None:
    for producer in list(log.open_transactions):
        log.end(producer, commit=False)


PLACES = {
    logs.small_segments: (local, tiered),
    logs.aborted: (local, tiered, restored),
    logs.trimmed: (local, tiered, restored),
    logs.compacted: (local, restored),
    logs.compacted_gzip: (local,),
    logs.recompressed_lz4: (local,),
    logs.compacted_transactions: (local,),
    logs.empty_end: (local, restored),
    logs.empty_stable_end: (local,),
}
CASES = [(write, place) for write, places in PLACES.items() for place in places]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    store = {"remote.storage.url": tmp_path_factory.mktemp("store").as_uri()}
    yield from running(tmp_path_factory.mktemp("cluster"), SETTINGS | store)


def expect_records(client: Client, log: Log, start: int, reader: Role) -> None:
    # kafka-go ignores the list of aborted transactions, with Apache Kafka too.
    expected = log.expected(start, with_aborted=client.name == "kafka-go")
    reader.wait(lambda records: len(records) >= len(expected))
    received = [report.error or (report.offset, report.value) for report in reader.reports]
    assert received == expected, f"from offset {start}"


def read_log(client: Client, log: Log) -> None:
    with ExitStack() as stack:
        arguments = log.target.bootstrap, "read", log.topic
        readers = {start: stack.enter_context(playing(client, *arguments, str(start))) for start in log.starts}
        for start, reader in readers.items():
            expect_records(client, log, start, reader)
        time.sleep(AT_THE_END_S)
        abort_open_transactions(log)
        log.append(log.new_keys(1))
        for start, reader in readers.items():
            expect_records(client, log, start, reader)


@pytest.mark.parametrize(("write", "place"), CASES)
def test_a_client_gets_the_expected_records(
    client: Client, write: Callable[[Log], None], place: Callable[[Log, Admin], None], cluster: LocalCluster
) -> None:
    if (client.name, write) == ("kafka-go", logs.compacted_gzip):
        pytest.skip("kafka-go stops at a compressed batch without its last record, with Apache Kafka too")
    bootstrap = ",".join(node.kafka for node in cluster.nodes)
    with closing(Target(bootstrap, uuid4().hex)) as target, Admin(cluster.bootstrap) as admin:
        log = Log(target, lambda: admin.create_restore_point(LIMIT_S))
        write(log)
        place(log, admin)
        read_log(client, log)
        admin.delete_topic(log.topic)
