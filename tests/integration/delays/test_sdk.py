"""Delayed records, sent by the SDK."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

import ottla
import ottla.sync
from ottla.errors import ErrorCode
from ottla.records.key_partition import partition_for_key
from ottla.test_cluster.cluster import Cluster
from tests.support.refusals import raises_code

RECORDS = 200
DELAY = timedelta(seconds=3)


@pytest.mark.level("nightly")
def test_delayed_records_arrive_later_and_in_order(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic(partitions=3)

    async def send() -> datetime:
        async with ottla.Producer(ottla_cluster.grpc) as producer:
            due = datetime.now(UTC) + DELAY
            sent = [await producer.send(topic, b"%d" % number, key=b"a", deliver_at=due) for number in range(RECORDS)]
            assert {await each for each in sent} == {
                (topic, partition_for_key(b"a", 3), -1, int(due.timestamp() * 1000) + 1)
            }
            where = await producer.send_and_wait(topic, b"now", key=b"a")
            assert where.offset == 0
            return due

    due = asyncio.run(send())
    found = ottla_cluster.read(topic, RECORDS + 1)
    assert datetime.now(UTC) >= due
    assert [each.value for each in found] == [b"now", *(b"%d" % each for each in range(RECORDS))]


@pytest.mark.level("nightly")
def test_delayed_records_work_without_asyncio(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    with ottla.sync.Producer(ottla_cluster.grpc) as producer:
        futures = [
            producer.send(topic, b"%d" % each, key=b"a", headers=[("h", b"x")], delay=DELAY) for each in range(RECORDS)
        ]
        assert producer.send_and_wait(topic, b"later", delay=2 * DELAY).offset == -1
        assert all(each.result().offset == -1 for each in futures)
        assert producer.send_and_wait(topic, b"now").offset >= 0
    found = ottla_cluster.read(topic, RECORDS + 2)
    assert [each.value for each in found if each.headers] == [b"%d" % each for each in range(RECORDS)]
    assert found[-1].value == b"later"


def test_a_rejection_reaches_the_caller(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic(configs={"cleanup.policy": "compact"})
    with ottla.sync.Producer(ottla_cluster.grpc) as producer:
        with raises_code(ErrorCode.INVALID_RECORD, ottla.BrokerError):
            producer.send_and_wait(topic, b"without a key", delay=1)
        producer.send(topic, b"nobody awaits it", delay=1)
        with pytest.raises(ottla.UndeliveredError):
            producer.flush()
