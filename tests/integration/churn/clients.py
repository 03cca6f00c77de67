"""Short-lived clients of all kinds. Each has a new name for its group, topic, transaction or request."""

import itertools
import queue
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any
from uuid import uuid4

import confluent_kafka
import grpc

from ottla.local.cluster import LocalCluster
from ottla.sync import Admin
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc as rpc
from tests.support.timeouts import LIMIT_S

WRITTEN, READ = "written", "read"
"""The topic that clients write to, and one with a single record, which they read."""


def unique_name() -> str:
    return f"n{uuid4().hex[:12]}"


class ShortLivedClients:
    """Each client connects, does one thing, and ends."""

    def __init__(self, cluster: LocalCluster, admin: Admin) -> None:
        """Create the two topics."""
        self._admin = admin
        self._kafka = ",".join(node.kafka for node in cluster.nodes)
        self._grpc = itertools.cycle(node.grpc for node in cluster.nodes)
        admin.create_topic(WRITTEN, partitions=3, configs={"retention.ms": "60000", "segment.ms": "30000"})
        admin.create_topic(READ, partitions=1)
        self._publish(READ)

    @property
    def kinds(self) -> list[Callable[[], None]]:
        return [
            lambda: self._publish(WRITTEN),
            self._use_new_topic,
            self._produce,
            self._commit_transaction,
            lambda: self._read_in_group("classic"),
            lambda: self._read_in_group("consumer"),
            self._read_in_share_group,
            self._consume,
            self._pull,
        ]

    def _config(self, settings: dict[str, Any]) -> dict[str, Any]:
        return {"bootstrap.servers": self._kafka, "client.id": unique_name(), "log_level": 0, **settings}

    @contextmanager
    def _stub(self) -> Iterator[rpc.MessagingServiceStub]:
        with grpc.insecure_channel(next(self._grpc), [("grpc.use_local_subchannel_pool", 1)]) as channel:
            yield rpc.MessagingServiceStub(channel)

    def _publish(self, topic: str) -> None:
        record = log_pb2.Record(key_text=unique_name(), value_text="v" * 200)
        with self._stub() as stub:
            stub.Publish(pb.PublishRequest(topic=topic, request_id=unique_name(), records=[record]), timeout=LIMIT_S)

    def _use_new_topic(self) -> None:
        self._admin.create_topic(topic := unique_name(), partitions=2)
        self._publish(topic)
        self._admin.delete_topic(topic)

    def _produce(self) -> None:
        producer = confluent_kafka.Producer(self._config({"enable.idempotence": True}))
        producer.produce(WRITTEN, b"v")
        assert not producer.flush(LIMIT_S)

    def _commit_transaction(self) -> None:
        producer = confluent_kafka.Producer(self._config({"transactional.id": unique_name()}))
        producer.init_transactions(LIMIT_S)
        producer.begin_transaction()
        producer.produce(WRITTEN, b"v")
        producer.commit_transaction(LIMIT_S)

    def _read_in_group(self, protocol: str) -> None:
        settings = {"group.id": unique_name(), "group.protocol": protocol, "auto.offset.reset": "earliest"}
        with closing(confluent_kafka.Consumer(self._config(settings))) as consumer:
            consumer.subscribe([READ])
            assert consumer.poll(LIMIT_S) is not None
            consumer.commit(asynchronous=False)

    def _read_in_share_group(self) -> None:
        with closing(confluent_kafka.ShareConsumer(self._config({"group.id": unique_name()}))) as consumer:
            consumer.subscribe([READ])
            consumer.poll(1.0)

    def _consume(self) -> None:
        requests: queue.SimpleQueue[pb.ConsumeRequest | None] = queue.SimpleQueue()
        requests.put(pb.ConsumeRequest(subscribe=pb.Subscription(group=unique_name(), topics=[READ])))
        with self._stub() as stub:
            try:
                # The client closes its connection instead of draining the stream.
                for response in stub.Consume(iter(requests.get, None), timeout=LIMIT_S):
                    if response.acked:
                        return
                    if response.records:
                        requests.put(pb.ConsumeRequest(ack=[record.ack_id for record in response.records]))
            finally:
                requests.put(None)

    def _pull(self) -> None:
        request, deadline_s = pb.PullRequest(group=unique_name(), topics=[READ]), time.monotonic() + LIMIT_S
        with self._stub() as stub:
            while not (records := stub.Pull(request, timeout=LIMIT_S).records):
                assert time.monotonic() < deadline_s, f"group {request.group} gets no record"
            ack_ids = [record.ack_id for record in records]
            stub.Acknowledge(pb.AcknowledgeRequest(group=request.group, ack=ack_ids), timeout=LIMIT_S)
