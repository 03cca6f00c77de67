"""Requests that share a round do not share their fate."""

import asyncio
from itertools import product
from unittest.mock import patch

import grpc.aio
import pytest

from ottla.cluster.coordination.placement import partition_for
from ottla.cluster.messaging.delays.records import DelayTarget
from ottla.cluster.messaging.publishing import rounds
from ottla.cluster.security.caller import THIS_BROKER
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.acls import Operation, ResourceKind
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from ottla.simulator.cluster import SimCluster
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.cluster.security.authorization.secured import allow
from tests.simulation.brokers import TOPIC as PLAIN_TOPIC
from tests.simulation.brokers import create_topic
from tests.simulation.messages.delays import create_delays_topic, request
from tests.simulation.messages.known_roles import OTHER, running
from tests.simulation.messages.readers import stub_of
from tests.storage.batches import values_of
from tests.support.callers import ANYBODY
from tests.support.listeners import publish_handler

TOPIC = "compacted"
HOUR_MS = 3_600_000


@pytest.mark.virtual_time
async def test_only_a_node_that_reaches_the_controller_says_that_a_topic_or_partition_does_not_exist() -> None:
    async with running() as cluster:
        stub = stub_of(cluster, OTHER)

        async def statuses() -> set[grpc.StatusCode]:
            codes = set()
            for topic, partition in (("absent", None), ("absent", 1), (PLAIN_TOPIC, 2)):
                publish = pb.PublishRequest(topic=topic, partition=partition, records=[log_pb2.Record(value=b"")])
                with pytest.raises(grpc.aio.AioRpcError) as refusal:
                    await stub.Publish(publish)
                codes.add(refusal.value.code())
            return codes

        assert await statuses() == {grpc.StatusCode.NOT_FOUND}
        with patch.object(cluster.broker(OTHER).admin, "catch_up", return_value=False):
            assert await statuses() == {grpc.StatusCode.UNAVAILABLE}


@pytest.mark.virtual_time
async def test_an_invalid_a_forbidden_a_cancelled_and_a_repeated_request_leave_the_others_alone() -> None:
    cluster = SimCluster(1, authorizer_class_name="standard")
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)
    first = cluster.brokers()[0]
    topic = NewTopic(name=TOPIC, partitions=1, replication_factor=3, configs={"cleanup.policy": "compact"})
    await first.admin.change(THIS_BROKER, CreateTopics(topics=(topic,)), 5.0)
    await first.acls.create_acls(THIS_BROKER, [allow(Operation.WRITE, ResourceKind.TOPIC, TOPIC, "User:anna")], 5.0)
    leader_id = first.image.topics_by_name[TOPIC].partitions[0].leader
    leader, broker, _ = sorted(cluster.brokers(), key=lambda broker: broker.node_id != leader_id)
    assert await broker.admin.catch_up()
    assert await leader.admin.catch_up()
    listener = publish_handler(broker)

    async def publish(name: str, user: str = "anna") -> int | ErrorCode:
        record = log_pb2.Record(key_text=None if name == "invalid" else name, value_text=name)
        request = pb.PublishRequest(topic=TOPIC, records=[record], request_id=name)
        try:
            return (await listener.publish(ANYBODY._replace(principal=f"User:{user}"), request, 5.0)).records[0].offset
        except OttlaError as error:
            return error.code

    assert await publish("repeated") == 0
    names = ("a", "invalid", "b", "repeated", "c", "c", "d")
    calls = [asyncio.create_task(publish(name)) for name in names]
    forbidden, cancelled = (asyncio.create_task(publish("forbidden", "eve")), asyncio.create_task(publish("cancelled")))
    await asyncio.sleep(0)
    cancelled.cancel()
    assert await asyncio.gather(*calls) == [1, ErrorCode.INVALID_RECORD, 2, 0, 3, 3, 4]
    assert await forbidden == ErrorCode.TOPIC_AUTHORIZATION_FAILED
    assert values_of(leader.partitions.serve(TOPIC, 0).log) == [b"repeated", b"a", b"b", b"c", b"d"]
    await cluster.stop()


class Publisher:
    """Publishes to one partition, through a node that does not lead the log which takes the records."""

    def __init__(self, cluster: SimCluster, delay_ms: int) -> None:
        self.cluster, self._delay_ms = cluster, delay_ms
        partitions = cluster.brokers()[0].image.topics_by_name[DELAYS_TOPIC if delay_ms else PLAIN_TOPIC].partitions
        self.leader_id = partitions[partition_for(str(DelayTarget(PLAIN_TOPIC, 0)), len(partitions))].leader
        broker = next(broker for broker in cluster.brokers() if broker.node_id != self.leader_id)
        self._listener = publish_handler(broker)

    @classmethod
    async def start(cls, delay_ms: int) -> Publisher:
        cluster = SimCluster(1)
        cluster.start_all()
        await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)
        await create_delays_topic(cluster)
        publisher = cls(cluster, delay_ms)
        await publisher.publish("first", "waiting")
        await publisher.publish("first", "appended", is_immediate=True)
        return publisher

    def slow_down(self, sync_s: float, latency_s: float) -> None:
        for node, other in product(self.cluster.nodes, repeat=2):
            node.disk.sync_seconds = (sync_s, sync_s)
            if node is not other:
                self.cluster.slow_down(node.node_id, other.node_id, latency_s)

    async def publish(self, value: str, request_id: str, *, is_immediate: bool = False) -> float:
        """Return the seconds until the confirmation."""
        began_s = asyncio.get_running_loop().time()
        sent = request(value, request_id, delay_ms=0 if is_immediate else self._delay_ms)
        await self._listener.publish(ANYBODY, sent, 30.0)
        return asyncio.get_running_loop().time() - began_s


@pytest.mark.virtual_time
@pytest.mark.parametrize("delay_ms", [0, HOUR_MS])
async def test_invalid_requests_do_not_delay_the_valid_ones_of_their_round(delay_ms: int) -> None:
    publisher = await Publisher.start(delay_ms)
    publisher.slow_down(0.02, 0.01)
    alone_s = await publisher.publish("valid", "alone")
    ids = [request_id for number in range(10) for request_id in ("waiting", "appended", f"new-{number}")]
    results = await asyncio.gather(*(publisher.publish("other", name) for name in ids), return_exceptions=True)
    for request_id, result in zip(ids, results, strict=True):
        if request_id.startswith("new"):
            assert isinstance(result, float)
            assert result < 3 * alone_s
        else:
            assert isinstance(result, OttlaError)
            assert result.code == ErrorCode.INVALID_RECORD
    await publisher.cluster.stop()


@pytest.mark.virtual_time
@pytest.mark.parametrize("delay_ms", [0, HOUR_MS])
async def test_requests_are_confirmed_while_each_commit_takes_more_than_a_second(delay_ms: int) -> None:
    publisher, calls = await Publisher.start(delay_ms), []
    publisher.slow_down(1.0, 0.06)
    async with asyncio.TaskGroup() as tasks:
        for number in range(30):
            calls.append(tasks.create_task(publisher.publish("valid", str(number))))
            await asyncio.sleep(0.3)
    assert max(call.result() for call in calls) < 6
    await publisher.cluster.stop()


@pytest.mark.virtual_time
@pytest.mark.parametrize("delay_ms", [0, HOUR_MS])
async def test_a_long_attempt_ends_when_its_hanging_leader_is_replaced(
    delay_ms: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rounds, "ATTEMPT_S", rounds.MAX_ATTEMPT_S)
    publisher = await Publisher.start(delay_ms)
    publisher.cluster.pause(publisher.leader_id)
    assert await publisher.publish("valid", "new") < rounds.MAX_ATTEMPT_S / 2
    publisher.cluster.resume(publisher.leader_id)
    await publisher.cluster.stop()
