"""A retry log is deleted with its group, but never while a record waits in it."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

import msgspec
import pytest

from ottla import App, DeadLetters, Message, Retry
from ottla.app.sdk_logs import SdkLogs
from ottla.client.admin import Admin
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import ClientError
from ottla.client.producer import Producer
from ottla.cluster.failover.controller_client import ControllerUnavailableError
from ottla.cluster.messaging.consumers import pulled_group
from ottla.cluster.messaging.consumers.group_topics import CONFIGS
from ottla.cluster.messaging.consumers.node_logs import NodeLogs
from ottla.cluster.messaging.consumers.retry_log_contents import KeepReason
from ottla.cluster.messaging.consumers.retry_log_deleter import CLOSE_S, SEARCH_S, _KnownLog
from ottla.cluster.node.broker import Broker
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.admin import AdminService
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.image import EMPTY_IMAGE, snapshot_records
from ottla.kraft.metadata.records import RestoreState
from ottla.kraft.metadata.requests import CloseRetryLog, DeleteRetryLog
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.kraft.metadata_cache import MetadataCache
from ottla.retries import topic_names
from ottla.retries.core.retry_log_records import RetryLogRecord, RetryRecordType, read
from ottla.retries.ports import NewRecord
from ottla.simulator.cluster import SimCluster, until
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import connect_clients
from tests.simulation.groups import create_offsets_topic
from tests.support.seeds import seeds
from tests.support.small_cluster import REPLICATED

pytestmark = pytest.mark.virtual_time

TOPIC, PARTITIONS, GROUP = "orders", 2, "billing"
HASHED = "host:7"
"""A group whose topics have only a hash of its name."""
LOG, DEAD_LETTERS = topic_names.retry_log(GROUP, TOPIC), topic_names.dead_letters(GROUP)
LIMIT_S = 6 * SEARCH_S
LATER = Retry(10, "10h", in_memory=1)
GIVE_UP = Retry(1, outage_timeout="0s")
COPY = NewRecord(b"bob", b"2", RetryLogRecord(RetryRecordType.IN_RETRY_LOG, claim=0, offset=7).headers())
"""A failed record that a former member copies to the log."""


class Lab:
    """A cluster with a topic that has one record, and its clients."""

    def __init__(self, cluster: SimCluster) -> None:
        self.cluster = cluster
        self.bootstrap = connect_clients(cluster)
        self.admin = Admin(self.bootstrap)
        self.logs = SdkLogs(self.bootstrap, self.admin)
        self.calls: list[bytes | None] = []

    @property
    def broker(self) -> Broker:
        """The broker with the newest metadata."""
        return max(self.cluster.brokers(), key=lambda broker: broker.image.offset)

    @property
    def coordinator(self) -> int:
        return self.broker.image.topics_by_name[OFFSETS_TOPIC].partitions[0].leader

    @property
    def leader(self) -> Broker:
        """The leader of the retry log's first partition."""
        node_id = self.broker.image.topics_by_name[LOG].partitions[0].leader
        return next(broker for broker in self.cluster.brokers() if broker.node_id == node_id)

    def exists(self, topic: str = LOG) -> bool:
        return topic in self.broker.image.topics_by_name

    @property
    def is_closed(self) -> bool:
        return self.broker.image.is_closed(self.broker.image.topics_by_name[LOG].topic_id)

    async def until_deleted(self, topic: str = LOG) -> None:
        await until(lambda: not self.exists(topic), LIMIT_S, f"the deletion of {topic}")

    async def append(self, topic: str, record: NewRecord) -> int:
        return await (await self.logs.send(topic, 0, record))

    async def marks(self) -> list[RetryLogRecord]:
        return [mark for record in await self.logs.read(LOG, 0, 0) if (mark := read(record.headers))]

    def app(self, fails: Retry | None = None, group: str = GROUP) -> App:
        app = App(group, bootstrap=self.bootstrap)

        @app.listen(TOPIC, retry=fails)
        async def handle(message: Message) -> None:
            self.calls.append(message.key)
            if fails is not None:
                raise ValueError("no stock")

        return app

    async def run_app(self, fails: Retry | None = None, group: str = GROUP) -> None:
        """Run a handler until it has had a record."""
        self.calls.clear()
        async with self.app(fails, group):
            await until(lambda: self.calls, LIMIT_S, "a call of the handler")

    async def pull(self, group: str = GROUP) -> None:
        """Acknowledge the record, and wait until the node's member has left."""
        view = ClusterView(self.bootstrap)
        request = pb.PullRequest(group=group, topics=[TOPIC], max_wait_ms=500)
        while not (records := (await view.ask_messaging(lambda stub, _: stub.Pull(request))).records):
            pass
        acknowledge = pb.AcknowledgeRequest(group=group, ack=[record.ack_id for record in records])
        await view.ask_messaging(lambda stub, _: stub.Acknowledge(acknowledge))
        await view.close()
        await asyncio.sleep(pulled_group.IDLE_S + 5)

    async def until_copied(self) -> None:
        """Wait until the present retry log has the record, and the group has committed an offset beyond it."""
        async with asyncio.timeout(LIMIT_S):
            while True:
                with suppress(ClientError):
                    offsets = (await self.admin.group_offsets(GROUP)).values()
                    if any(position and position.offset for position in offsets):
                        break
                await asyncio.sleep(0.1)
        assert RetryRecordType.IN_RETRY_LOG in [mark.kind for mark in await self.marks()]


@asynccontextmanager
async def running(static: dict[str, str] | None = None, seed: int = 1, **settings: Any) -> AsyncIterator[Lab]:
    cluster = SimCluster(seed, **settings)
    cluster.static |= REPLICATED | (static or {})
    cluster.start_all()
    await until(cluster.is_whole, LIMIT_S, "a whole cluster")
    await create_offsets_topic(cluster)
    lab = Lab(cluster)
    await lab.admin.create_topic(TOPIC, partitions=PARTITIONS)
    await lab.logs.open()
    await lab.append(TOPIC, NewRecord(b"ann", b"1", ()))
    yield lab
    await lab.logs.close()
    await lab.admin.close()
    await cluster.stop()


class HeldDeletions:
    """Keeps each DeleteRetryLog from the controller until `release`. Its sender gets no answer."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.requests: list[DeleteRetryLog] = []
        self._is_released = False
        change = AdminService.change

        async def held(admin: AdminService, caller: Any, request: Any, *more: Any, **options: Any) -> object:
            if isinstance(request, DeleteRetryLog) and not self._is_released:
                self.requests.append(request)
                raise ControllerUnavailableError("no answer in time")
            return await change(admin, caller, request, *more, **options)

        monkeypatch.setattr(AdminService, "change", held)

    def release(self) -> None:
        self._is_released = True


def before_closing(monkeypatch: pytest.MonkeyPatch, action: Callable[[], Awaitable[object]]) -> list[CloseRetryLog]:
    """Let something happen after the first read of the retry log. Returns the requests that close or open it."""
    change = AdminService.change
    requests: list[CloseRetryLog] = []

    async def delayed(admin: AdminService, caller: Any, request: Any, *more: Any, **options: Any) -> object:
        if isinstance(request, CloseRetryLog):
            requests.append(request)
            if len(requests) == 1:
                await action()
        return await change(admin, caller, request, *more, **options)

    monkeypatch.setattr(AdminService, "change", delayed)
    return requests


async def test_the_log_of_pull_is_deleted_with_its_group_and_created_again() -> None:
    async with running() as lab:
        for _ in range(2):
            await lab.pull()
            assert lab.exists()
            assert await lab.admin.delete_group(GROUP) == {}
            assert not lab.exists()


async def test_the_log_of_a_handler_is_deleted_and_other_topics_stay() -> None:
    async with running() as lab:
        await lab.run_app(group="billing.eu")
        await lab.run_app()
        assert await lab.admin.delete_group(GROUP) == {DEAD_LETTERS: KeepReason.DEAD_LETTERS}
        await asyncio.sleep(2 * SEARCH_S)
        assert not lab.exists()
        assert lab.exists(topic_names.retry_log("billing.eu", TOPIC))


async def test_the_logs_of_expired_groups_are_deleted_even_if_no_member_has_claimed_them() -> None:
    async with running({"offsets.retention.minutes": "1"}) as lab:
        unclaimed = topic_names.retry_log(HASHED, "returns")
        await lab.admin.create_topic(unclaimed, configs=CONFIGS)
        await lab.run_app()
        await lab.run_app(group=HASHED)
        for name in (LOG, topic_names.retry_log(HASHED, TOPIC), unclaimed):
            await lab.until_deleted(name)


async def test_a_log_with_a_waiting_record_stays_unchanged() -> None:
    async with running() as lab:
        await lab.run_app(LATER)
        marks = await lab.marks()
        assert (await lab.admin.delete_group(GROUP))[LOG] == KeepReason.RECORDS_WAIT
        await asyncio.sleep(2 * SEARCH_S)
        assert await lab.marks() == marks


async def test_a_log_stays_until_the_dead_letters_are_deleted() -> None:
    async with running() as lab:
        await lab.run_app(GIVE_UP)
        async with DeadLetters(GROUP, bootstrap=lab.bootstrap) as dead_letters:
            assert await dead_letters.discard(await dead_letters.find()) == 1
        assert (await lab.admin.delete_group(GROUP))[LOG] == KeepReason.HAS_DEAD_LETTERS
        await lab.admin.delete_topic(DEAD_LETTERS)
        await lab.until_deleted()


async def test_topics_of_users_with_such_names_stay_unchanged() -> None:
    async with running() as lab:
        own, empty, prepared, mirrored = names = [
            *(f"{GROUP}.own.retry-log", f"{GROUP}.empty.retry-log", "shipping.orders.retry-log", f"west.{LOG}")
        ]
        for name in names:
            await lab.admin.create_topic(name, configs={} if name == empty else CONFIGS)
        await lab.run_app()
        await lab.append(own, NewRecord(None, b"mine", ()))
        await lab.append(mirrored, NewRecord(None, None, (await lab.marks())[0].headers()))
        kept = await lab.admin.delete_group(GROUP)
        assert (kept[own], kept[empty]) == (KeepReason.OTHER_RECORDS, KeepReason.NEVER_USED)
        await asyncio.sleep(2 * SEARCH_S)
        assert [await lab.logs.end(name, 0) for name in (own, empty, prepared, mirrored)] == [1, 0, 0, 1]


async def test_a_log_stays_while_a_partition_cannot_be_read() -> None:
    async with running() as lab:
        await lab.admin.create_topic(LOG, partitions=3, replication_factor=1)
        await lab.run_app()
        node = next(node for node in lab.cluster.ids if node != lab.coordinator)
        await lab.cluster.kill(node)
        await lab.admin.delete_group(GROUP)
        await asyncio.sleep(2 * SEARCH_S)
        assert lab.exists()
        lab.cluster.node(node).start()
        await lab.until_deleted()


async def test_a_log_whose_group_has_long_been_gone_is_deleted() -> None:
    async with running() as lab:
        await lab.admin.create_topic(left := topic_names.retry_log("gone", TOPIC), partitions=PARTITIONS)
        await lab.append(left, NewRecord(None, None, RetryLogRecord(RetryRecordType.CLAIM, how="a/1").headers()))
        await lab.until_deleted(left)


async def test_the_logs_of_more_groups_than_are_checked_at_once_are_all_deleted() -> None:
    async with running() as lab:
        logs = [topic_names.retry_log(f"gone-{number}", TOPIC) for number in range(20)]
        for left in logs:
            await lab.admin.create_topic(left)
            await lab.append(left, NewRecord(None, None, RetryLogRecord(RetryRecordType.CLAIM, how="a/1").headers()))
        await asyncio.sleep(2 * SEARCH_S)
        assert not any(map(lab.exists, logs))


async def test_a_log_that_stays_is_checked_at_least_once_an_hour() -> None:
    known = _KnownLog(GROUP)
    for _ in range(100):
        known.postpone(KeepReason.RECORDS_WAIT)
        await asyncio.sleep(3600)
        assert known.is_due
    known.postpone(KeepReason.RECORDS_WAIT)
    await asyncio.sleep(1000)
    assert not known.is_due


async def test_no_log_is_deleted_during_a_restore(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running() as lab:
        await lab.run_app()
        restoring = property(
            lambda admin: msgspec.structs.replace(admin._metadata.image, restore=RestoreState(key="k"))
        )
        monkeypatch.setattr(AdminService, "image", restoring)
        assert (await lab.admin.delete_group(GROUP))[LOG] == KeepReason.RESTORING


async def test_a_log_that_gets_a_record_before_it_is_closed_is_opened_again(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running() as lab:
        await lab.run_app()
        requests = before_closing(monkeypatch, lambda: lab.append(LOG, COPY))
        assert (await lab.admin.delete_group(GROUP))[LOG] == KeepReason.RECORDS_WAIT
        with pytest.raises(OttlaError, match="closed or opened in the meantime"):
            await lab.broker.admin.change(THIS_BROKER, requests[0], None)
        await asyncio.sleep(2 * SEARCH_S)
        await lab.append(LOG, COPY)


@pytest.mark.parametrize("commit_s", [2, 2 * CLOSE_S])
async def test_a_record_that_is_acknowledged_after_the_log_is_closed_keeps_it(
    commit_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running() as lab:
        await lab.run_app()
        partition, sent = lab.leader.partitions.serve(LOG, 0), []

        async def append_without_commit() -> None:
            partition.hold_commits()
            asyncio.get_running_loop().call_later(commit_s, partition.release_commits)
            sent.append(await lab.logs.send(LOG, 0, COPY))
            await until(lambda: partition.has_waiters, LIMIT_S, "the append")

        before_closing(monkeypatch, append_without_commit)
        await lab.admin.delete_group(GROUP)
        await sent[0]
        await asyncio.sleep(2 * SEARCH_S)
        assert lab.exists()
        assert not lab.is_closed


async def test_a_log_stays_while_its_leader_does_not_know_that_it_is_closed() -> None:
    async with running() as lab:
        await lab.run_app()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(lab.leader.partitions, "_metadata", MetadataCache(lab.leader.image))
            await lab.admin.delete_group(GROUP)
            await asyncio.sleep(2 * SEARCH_S)
            assert lab.exists()
        await lab.until_deleted()


async def test_a_member_that_joins_during_the_deletion_gets_a_new_log(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running() as lab:
        await lab.run_app()
        deletions, log_id = HeldDeletions(monkeypatch), await lab.logs.topic_id(LOG)
        await lab.admin.delete_group(GROUP)
        asyncio.get_running_loop().call_later(10, deletions.release)
        async with lab.app(LATER):
            await asyncio.sleep(5)
            assert not await lab.admin.groups()
            await asyncio.sleep(10)
            await lab.until_copied()
        assert await lab.logs.topic_id(LOG) != log_id


async def test_the_late_request_of_a_former_coordinator_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running({"auto.leader.rebalance.enable": "false"}) as lab:
        await lab.run_app()
        deletions, former = HeldDeletions(monkeypatch), lab.coordinator
        await lab.admin.delete_group(GROUP)
        await until(lambda: deletions.requests, LIMIT_S, "the request to delete the log")
        # A node that starts from a snapshot must refuse appends, too.
        restored = MetadataDelta(EMPTY_IMAGE)
        restored.replay_all(snapshot_records(lab.broker.image))
        assert restored.apply(0, 0).is_closed(deletions.requests[0].topic_id)
        lab.cluster.pause(former)
        await until(lambda: lab.coordinator not in (former, -1), LIMIT_S, "another coordinator")
        lab.cluster.resume(former)
        async with lab.app(LATER):
            await lab.until_copied()
        deletions.release()
        with pytest.raises(OttlaError) as refusal:
            await lab.broker.admin.change(THIS_BROKER, deletions.requests[0], None)
        assert refusal.value.code == ErrorCode.FENCED_LEADER_EPOCH
        await lab.until_copied()


@pytest.mark.parametrize("group", [GROUP, HASHED])
async def test_the_next_coordinator_finishes_a_deletion(group: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running() as lab:
        await lab.run_app(group=group)
        deletions = HeldDeletions(monkeypatch)
        await lab.admin.delete_group(group)
        await until(lambda: deletions.requests, LIMIT_S, "the request to delete the log")
        await lab.cluster.kill(lab.coordinator)
        deletions.release()
        await lab.until_deleted(topic_names.retry_log(group, TOPIC))


async def test_a_log_that_is_being_deleted_refuses_the_records_of_any_client(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running() as lab:
        await lab.run_app()
        deletions = HeldDeletions(monkeypatch)
        await lab.admin.delete_group(GROUP)
        await until(lambda: deletions.requests, LIMIT_S, "the request to delete the log")
        # This names no topic id.
        with pytest.raises(ClientError, match="is being deleted"):
            await lab.append(LOG, COPY)
        deletions.release()
        await lab.until_deleted()


async def test_a_recreated_log_refuses_the_records_for_its_predecessor() -> None:
    async with running() as lab:
        await lab.admin.create_topic(LOG)
        former = NewRecord(None, b"late", (), topic_id=await lab.logs.topic_id(LOG))
        await lab.admin.delete_topic(LOG)
        await lab.admin.create_topic(LOG)
        await asyncio.sleep(1)
        for logs in (lab.logs, NodeLogs(lab.broker.messaging.retry_log_deleter._node)):
            with pytest.raises(OttlaError, match="deleted and recreated"):
                await (await logs.send(LOG, 0, former))
        assert await lab.append(LOG, former._replace(topic_id=await lab.logs.topic_id(LOG))) == 0


@pytest.mark.parametrize("is_recreated", [False, True])
async def test_a_handler_starts_over_if_its_log_is_gone(is_recreated: bool) -> None:
    async with running() as lab:
        await lab.admin.delete_records(TOPIC, 0, 1)
        async with lab.app(LATER), Producer(lab.bootstrap) as producer:
            await asyncio.sleep(10)
            await lab.admin.delete_topic(LOG)
            if is_recreated:
                await lab.admin.create_topic(LOG, partitions=PARTITIONS)
            await producer.send_and_wait(TOPIC, b"2", key=b"bob", partition=0)
            await asyncio.sleep(LIMIT_S)
            claim, copy, *_ = await lab.marks()
            assert (claim.kind, copy.kind, copy.offset) == (RetryRecordType.CLAIM, RetryRecordType.IN_RETRY_LOG, 1)


@pytest.mark.parametrize("seed", seeds(5))
async def test_a_failed_record_survives_a_deletion_with_faults(seed: int) -> None:
    async with running(seed=seed) as lab:
        cluster, rng = lab.cluster, lab.cluster.stream("faults")
        await lab.run_app()
        # The group is deleted when the call returns, and its retry log some milliseconds later.
        await cluster.node(lab.coordinator).broker.groups.delete(THIS_BROKER, GROUP)

        async def disturb() -> None:
            await asyncio.sleep(rng.expovariate(50))
            node = rng.choice((lab.coordinator, *cluster.ids))
            if rng.random() < 0.5:
                await cluster.kill(node)
                cluster.node(node).start()
            else:
                cluster.pause(node)
                await asyncio.sleep(rng.uniform(0.1, 8))
                cluster.resume(node)

        async with asyncio.TaskGroup() as tasks:
            disturbing = tasks.create_task(disturb())
            async with lab.app(LATER):
                await disturbing
                await lab.until_copied()
        await asyncio.sleep(SEARCH_S)
        await lab.until_copied()
