"""Kafka's clients read a tiered topic from offset 0, while its leader is killed and the store is down."""

import asyncio
import random
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from zlib import crc32

import pytest

import ottla
import ottla.sync
from benchmarks.seaweedfs import SeaweedFs
from ottla.local.cluster import LocalCluster
from tests.compat.clients.programs import with_needs
from tests.integration.conftest import running
from tests.integration.forked_hosts import until
from tests.integration.object_storage.readers import JavaReader, LibrdkafkaReader, Reader, RecordDigest, expect_records
from tests.support.timeouts import LONG_LEASE

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("seaweedfs"), pytest.mark.timeout(600)]

TOPIC = "history"
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": "1000000", "segment.bytes": "1000000"}
VALUE_BYTES, TRANSACTION_RECORDS = 40_000, 20
"""Two overlapping transactions are larger than a chunk."""
FIRST_TIMESTAMP_MS = 4_000_000_000_000
"""Later than the transaction markers, which a search by time finds, too."""
EMPTY_POLLS = 15


@pytest.fixture
def cluster(tmp_path: Path, bucket_url: str) -> Iterator[LocalCluster]:
    settings = {"log.retention.check.interval.ms": "200", "auto.leader.rebalance.enable": "false"}
    yield from running(tmp_path / "cluster", {"remote.storage.url": bucket_url, **settings, **LONG_LEASE})


async def write_transactions(bootstrap: str, committed: list[RecordDigest]) -> None:
    """Let two producers commit and abort in turn. The timestamp of a committed record follows from its index."""
    rng = random.Random(len(committed))
    async with (
        ottla.Producer(bootstrap, transactional_id="a") as committing,
        ottla.Producer(bootstrap, transactional_id="b") as aborting,
    ):
        for _ in range(13):
            with pytest.raises(InterruptedError):  # noqa: PT012
                async with aborting.transaction() as to_abort:
                    async with committing.transaction() as to_commit:
                        for _ in range(TRANSACTION_RECORDS):
                            value, time_ms = rng.randbytes(VALUE_BYTES), FIRST_TIMESTAMP_MS + len(committed)
                            await to_abort.send(TOPIC, value[::-1], timestamp_ms=FIRST_TIMESTAMP_MS)
                            sent = await (await to_commit.send(TOPIC, value, timestamp_ms=time_ms))
                            committed.append(RecordDigest(sent.offset, crc32(value)))
                    raise InterruptedError
            committing, aborting = aborting, committing


def leader(admin: ottla.sync.Admin) -> int:
    return admin.topics([TOPIC])[0].partitions[0].leader_id


def fill_topic(cluster: LocalCluster, admin: ottla.sync.Admin) -> list[RecordDigest]:
    """Return the committed records; no disk has the first nine tenths. Node 1 has never seen the first leader epoch."""
    committed: list[RecordDigest] = []

    def is_freed(node_id: int) -> bool:
        (replica,) = admin.log_dir(node_id, [TOPIC]).replicas
        return replica.local_start_offset > committed[-len(committed) // 10].offset and replica.size_bytes < 4e6

    admin.create_topic(TOPIC, assignments=[[1, 2, 3]], configs=TIERED | {"message.timestamp.after.max.ms": str(2**62)})
    asyncio.run(write_transactions(cluster.bootstrap, committed))
    cluster.kill(1)
    shutil.rmtree(cluster.folder / "node1")
    asyncio.run(write_transactions(cluster.bootstrap, committed))
    until(lambda: is_freed(2) and is_freed(3))
    asyncio.run(cluster.up())
    until(lambda: len(admin.topics([TOPIC])[0].partitions[0].isr) == 3)
    until(lambda: sum(replica.voter for replica in admin.describe_quorum().replicas) == 3)
    assert is_freed(1)
    return committed


def read_until_stalled(reader: Reader, log: Path) -> list[RecordDigest]:
    """Read what is cached, and keep polling for a while after the leader's downloads have begun to fail."""
    records, empty_polls = [], 0
    while empty_polls < EMPTY_POLLS:
        if record := reader.poll():
            records.append(record)
        elif "remote read failed" in log.read_text():
            empty_polls += 1
    return records


@pytest.mark.parametrize("client", with_needs(["java", "librdkafka"]))
def test_a_consumer_gets_exactly_the_committed_records(
    client: str, cluster: LocalCluster, seaweedfs: SeaweedFs, tmp_path: Path
) -> None:
    settings = {"bootstrap.servers": ",".join(node.kafka for node in cluster.nodes)}
    reader: Reader = JavaReader(settings, TOPIC, tmp_path) if client == "java" else LibrdkafkaReader(settings, TOPIC)
    with closing(reader), ottla.sync.Admin(cluster.bootstrap) as admin:
        committed = fill_topic(cluster, admin)
        at_kill, at_outage = len(committed) // 4, len(committed) // 2
        reader.seek(0)
        expect_records(reader, committed[:at_kill])
        cluster.kill(leader(admin))
        expect_records(reader, committed[at_kill:at_outage])
        assert leader(admin) == 1

        seaweedfs.stop()
        with ThreadPoolExecutor() as threads:
            try:
                cached = read_until_stalled(reader, cluster.node(1).log)
                search = threads.submit(reader.offset_for_time, FIRST_TIMESTAMP_MS + at_kill)
            finally:
                seaweedfs.start()
        # librdkafka passes the retriable error to its caller after a few attempts.
        assert "NOT_LEADER_FOR_PARTITION" in str(search.exception()) or search.result() == committed[at_kill].offset
        at_stall = at_outage + len(cached)
        assert cached == committed[at_outage:at_stall]
        assert len(cached) < at_outage - at_kill, "the client may have fetched these records before the kill"
        expect_records(reader, committed[at_stall:])

        for index in (TRANSACTION_RECORDS // 2, at_outage + 1, len(committed) - 1):
            assert reader.offset_for_time(FIRST_TIMESTAMP_MS + index) == committed[index].offset
            reader.seek(committed[index].offset)
            expect_records(reader, committed[index : index + 2 * TRANSACTION_RECORDS])
