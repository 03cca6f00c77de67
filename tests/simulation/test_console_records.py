"""The console's worker says what it has not read, and refuses what would have no effect."""

from contextlib import aclosing, asynccontextmanager

import pytest

from ottla.client.admin import Admin
from ottla.client.errors import NoBrokerError
from ottla.client.producer import Producer
from ottla.client.security.acl_roles import allowing_acls
from ottla.cluster.console.routes import NoParameters
from ottla.cluster.console.worker_protocol import WorkerSettings
from ottla.console_worker.failures.handler_topics import HandlerTopicCache
from ottla.console_worker.failures.retry_operations import RetryOperations
from ottla.console_worker.messages import topic_scan
from ottla.console_worker.messages.record_viewer import RecordViewer
from ottla.console_worker.messages.requests import (
    HeldPartition,
    MessageDownloadRequest,
    MessageSearchRequest,
    MessageSelection,
)
from ottla.console_worker.messages.search_operations import MessageSearchOperations
from ottla.dead_letters.dead_letters import DeadLetters
from ottla.dead_letters.errors import NotRedrivableError
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_records import FailureReason, RecordOrigin, dead_letter_headers
from ottla.simulator.cluster import SimCluster, until
from ottla.v1 import admin_pb2
from tests.simulation.brokers import connect_clients
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

SETTINGS = WorkerSettings()


class Worker:
    """The topic `jobs` has partition 0 on node 1, and partition 1 on node 2."""

    def __init__(self, cluster, bootstrap, admin, producer):
        self.cluster, self.bootstrap, self.admin, self.producer = cluster, bootstrap, admin, producer
        self.messages = MessageSearchOperations(bootstrap, RecordViewer(SETTINGS), SETTINGS)

    async def send(self, partition, *times_ms):
        for time_ms in times_ms:
            await self.producer.send("jobs", b"job", partition=partition, timestamp_ms=time_ms)
        await self.producer.flush()

    async def give_up_a_job(self):
        """Give the group `shop` a dead letter from partition 1."""
        origin = RecordOrigin("jobs", 1, 0, 0, "shop", (await self.admin.topics(["jobs"]))[0].topic_id)
        await self.admin.create_topic(topic_names.retry_log("shop", "jobs"), partitions=2)
        await self.admin.create_topic(topic_names.dead_letters("shop"), partitions=1)
        headers = dead_letter_headers((), origin, FailureReason("KeyError"))
        await self.producer.send_and_wait(topic_names.dead_letters("shop"), b"job", headers=headers)

    async def search(self, **fields):
        """Return the times of the matches, and the last event."""
        request = MessageSearchRequest(topic="jobs", **fields)
        events = [event async for event in self.messages.search_messages(ANYBODY, request)]
        return sorted(record.timestamp_ms for event in events for record in event.records), events[-1]

    def tail(self, positions=""):
        return aclosing(self.messages.tail_messages(ANYBODY, MessageSelection(topic="jobs", positions=positions)))


@asynccontextmanager
async def running_worker(**settings):
    cluster = SimCluster(1, **settings)
    cluster.static |= {"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1"}
    await cluster.found()
    await cluster.wait_until_serving(cluster.ids)
    bootstrap = connect_clients(cluster).split(",")
    async with Admin(bootstrap) as admin, Producer(bootstrap, keep_ottla_headers=True) as producer:
        await admin.create_topic("jobs", assignments=[[1], [2]])
        yield Worker(cluster, bootstrap, admin, producer)
    await cluster.stop()


async def follow(tail, is_reached):
    """Return the times of the records up to the first event with a condition, and that event."""
    times_ms = []
    for _ in range(100):
        event = await anext(tail)
        times_ms += [record.timestamp_ms for record in event.records]
        if is_reached(event):
            return times_ms, event
    raise AssertionError(event)


async def test_a_time_finds_records_behind_a_newer_one_or_counts_what_it_leaves_out(monkeypatch):
    async with running_worker() as worker:
        await worker.send(0, 5000, *range(1, 21))
        for order in ("newest", "oldest"):
            times_ms, last = await worker.search(from_ms=5, to_ms=7, order=order)
            assert (times_ms, last.unsearched) == ([5, 6, 7], 0)
        monkeypatch.setattr(topic_scan, "LATER_RECORDS_MAX", 20)
        times_ms, last = await worker.search(from_ms=5, to_ms=7)
        assert (times_ms, last.unsearched) == ([], 21)
        times_ms, last = await worker.search(from_ms=5, to_ms=7, exhaustive=True)
        assert (times_ms, last.unsearched) == ([5, 6, 7], 0)


async def test_a_search_and_a_tail_name_an_offline_partition_and_a_download_refuses_it():
    async with running_worker() as worker:
        await worker.send(0, 1)
        await worker.send(1, 2)
        cluster = worker.cluster
        await cluster.kill(2)
        await until(
            lambda: all(each.image.partition("jobs", 1).leader < 0 for each in cluster.brokers()), 10, "offline"
        )
        times_ms, last = await worker.search()
        assert (times_ms, last.offline) == ([1], [1])
        download = await worker.messages.download_messages(ANYBODY, MessageDownloadRequest(topic="jobs"))
        with pytest.raises(NoBrokerError, match="would lack records, because jobs-1 has no leader"):
            await anext(download.chunks)
        await worker.send(0, 3)
        async with worker.tail(last.ends) as tail:
            times_ms, event = await follow(tail, lambda event: event.records)
            assert (times_ms, event.is_stalled) == ([3], True)
            cluster.start_all()
            assert (await follow(tail, lambda event: not event.is_stalled))[0] == []
            await worker.send(1, 4)
            assert (await follow(tail, lambda event: event.records))[0] == [4]


async def test_a_tail_names_the_transaction_that_holds_it_back():
    async with (
        running_worker() as worker,
        worker.tail() as tail,
        Producer(worker.bootstrap, transactional_id="slow") as producer,
    ):
        await worker.send(1, 1)
        await anext(tail)
        async with producer.transaction() as transaction:
            await (await transaction.send("jobs", b"job", partition=1, timestamp_ms=2))
            await worker.send(1, 3)
            times_ms, event = await follow(tail, lambda event: event.held)
            assert (times_ms, event.held) == ([], [HeldPartition(1, 1)])
        assert (await follow(tail, lambda event: not event.held))[0] == [2, 3]


async def test_a_retry_log_is_read_without_its_source_and_without_dead_letters():
    async with running_worker() as worker:
        unnamed = topic_names.retry_log("no plain name", "jobs")
        for log in (topic_names.retry_log("shop.eu", "hidden"), unnamed):
            await worker.admin.create_topic(log, partitions=1)
        await worker.producer.send_and_wait(unnamed, b"")
        retries = RetryOperations(worker.bootstrap, HandlerTopicCache(), RecordViewer(SETTINGS))
        coverage = (await retries.list_retry_groups(ANYBODY, NoParameters())).coverage
        assert (coverage.logs, [unnamed in problem for problem in coverage.problems]) == (1, [True])


async def test_dead_letters_of_a_deleted_partition_stay():
    async with running_worker() as worker:
        admin = worker.admin
        await worker.give_up_a_job()
        await admin.delete_topic("jobs")
        async with DeadLetters("shop", bootstrap=worker.bootstrap) as dead_letters:
            for reason in ("the topic was deleted", "there is no partition 1"):
                await admin.topics(catch_up=True)
                with pytest.raises(NotRedrivableError, match=reason):
                    await dead_letters.redrive([0])
                if "deleted" in reason:
                    await admin.create_topic("jobs", partitions=1)
            assert await dead_letters.discard([0]) == 1


@pytest.mark.parametrize("is_deleted", [True, False])
async def test_dead_letters_of_a_hidden_topic_stay_and_do_not_tell_whether_it_exists(is_deleted):
    async with running_worker(authorizer_class_name="standard", allow_everyone_if_no_acl_found=True) as worker:
        await worker.give_up_a_job()
        if is_deleted:
            await worker.admin.delete_topic("jobs")
        await worker.admin.create_acls(allowing_acls("User:other", ["all"], admin_pb2.ACL_RESOURCE_TYPE_TOPIC, "jobs"))
        await worker.admin.topics(catch_up=True)
        async with DeadLetters("shop", bootstrap=worker.bootstrap) as dead_letters:
            with pytest.raises(NotRedrivableError, match=r"nothing was redriven.* needs DESCRIBE on the topic jobs"):
                await dead_letters.redrive([0])
            assert await dead_letters.discard([0]) == 1
