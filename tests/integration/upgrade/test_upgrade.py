"""A cluster under load goes from the previous release to this version, back, and forward again.

`releases.toml` names the releases. They are built from the repository's history.
"""

import asyncio
import hashlib
import os
import random
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from subprocess import PIPE
from typing import Any

import grpc
import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

from ottla import Admin
from ottla.errors import ErrorCode
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL, MIN_METADATA_LEVEL
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.records.stream import decode_batches
from ottla.v1 import admin_pb2
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.admin_pb2_grpc import AdminServiceStub
from ottla.v1.log_pb2 import Record
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub
from tests.integration.operations.commands import ottla as command
from tests.integration.upgrade.load import PARTITIONS
from tests.kraft.metadata.kafka_defaults import TOPIC_DEFAULTS
from tests.support.releases import FOLDER, Program, install_release, old
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT

__all__ = ["old"]

pytestmark = pytest.mark.level("nightly")

CURRENT: Program = {**os.environ, "PYTHONPATH": str(ROOT)}


class MixedNodes:
    """Runs each node of a local cluster with a program of its own."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, node_id: int, program: Program) -> None:
        """Start a node without waiting for it."""
        node = self.cluster.nodes[node_id - 1]
        with node.log.open("ab") as log:
            self.processes[node_id] = subprocess.Popen(
                [sys.executable, "-m", "ottla", "server", "--config", node.config],
                env=program,
                cwd=node.folder,
                stdout=log,
                stderr=log,
            )

    def replace(self, node_id: int, program: Program, *, crashes: bool = False) -> None:
        """Stop or kill a node, start it with a program, and wait until the cluster is healthy."""
        process = self.processes[node_id]
        (process.kill if crashes else process.terminate)()
        assert process.wait(LIMIT_S) == (-9 if crashes else 0)
        self.start(node_id, program)
        self.wait_until_healthy()

    def wait_until_healthy(self) -> None:
        """Wait until all nodes serve and are in sync."""
        command(self.cluster, f"cluster check --nodes 3 --wait {LIMIT_S:g}s")

    def stop(self) -> None:
        """Stop all nodes at once."""
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            process.wait(LIMIT_S)


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[MixedNodes]:
    """The nodes of a new cluster with the oldest metadata level."""
    settings = {"initial.metadata.level": str(MIN_METADATA_LEVEL), "safe.stop.timeout.ms": "60000"}
    # The earliest version forms a cluster with one replica by default.
    settings |= {"default.replication.factor": "3", "min.insync.replicas": "2"}
    base_port = free_base_port(3, random.Random())
    nodes = MixedNodes(LocalCluster.init(tmp_path / "cluster", base_port=base_port, settings=settings))
    yield nodes
    nodes.stop()


def _digest(folder: Path) -> tuple[int, str]:
    """Return the number of records of a replica, and the digest of their bytes."""
    data = b"".join(segment.read_bytes() for segment in sorted(folder.glob("*.log")))
    return sum(1 for _ in decode_batches(data)), hashlib.sha256(data).hexdigest()


async def _create_topics(bootstrap: str, *names: str) -> None:
    async with Admin(bootstrap) as admin:
        for name in names:
            await admin.create_topic(name, partitions=PARTITIONS)


def _transact(cluster: LocalCluster) -> None:
    """Abort one record and commit another, and read only the second. Raises KafkaException."""
    settings: dict[str, Any] = {"bootstrap.servers": ",".join(node.kafka for node in cluster.nodes), "log_level": 0}
    producer = Producer(settings | {"transactional.id": "upgrade"})
    producer.init_transactions(LIMIT_S)
    for value, end in ((b"aborted", producer.abort_transaction), (b"committed", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce("transactions", value, partition=0)
        producer.flush(LIMIT_S)
        end(LIMIT_S)
    with closing(Consumer(settings | {"group.id": "upgrade", "isolation.level": "read_committed"})) as consumer:
        consumer.assign([TopicPartition("transactions", 0, OFFSET_BEGINNING)])
        assert [message.value() for message in consumer.consume(1, LIMIT_S)] == [b"committed"]


def test_upgrade_rollback_upgrade_and_raise_level_lose_nothing(old: Program, nodes: MixedNodes) -> None:
    cluster, programs, sent = nodes.cluster, {"old-sdk": old, "new-sdk": CURRENT}, dict[str, int]()
    for node_id in (1, 2, 3):
        nodes.start(node_id, old)
    nodes.wait_until_healthy()
    asyncio.run(_create_topics(cluster.bootstrap, "transactions", *programs))
    with ExitStack() as stack:
        loads = {}
        for topic, program in programs.items():
            words = [sys.executable, str(FOLDER / "load.py"), cluster.bootstrap, topic]
            load = loads[topic] = stack.enter_context(subprocess.Popen(words, env=program, stdin=PIPE, stdout=PIPE))
            stack.callback(load.kill)
            assert load.stdout is not None
            assert load.stdout.readline().decode().startswith(program["PYTHONPATH"])
        for first, program, previous in ((1, CURRENT, old), (2, old, CURRENT), (3, CURRENT, old)):
            second, third = sorted({1, 2, 3} - {first})
            nodes.replace(first, program)
            nodes.replace(third, previous, crashes=True)
            nodes.replace(second, program, crashes=True)
            nodes.replace(third, program)
            # A refused transaction must leave nothing that prevents the rollback.
            if program is CURRENT:
                with pytest.raises(KafkaException, match="ottla cluster raise-level"):
                    _transact(cluster)
        assert f"ottla cluster raise-level {LATEST_METADATA_LEVEL}" in command(cluster, "cluster describe")
        command(cluster, f"cluster raise-level {LATEST_METADATA_LEVEL}")
        nodes.replace(1, CURRENT, crashes=True)
        assert "raise-level" not in command(cluster, "cluster describe")
        _transact(cluster)
        for topic, load in loads.items():
            sent[topic] = int(load.communicate(timeout=LIMIT_S)[0])
    nodes.stop()
    for topic, count in sent.items():
        for partition in range(PARTITIONS):
            folders = [node.folder / f"node{node.node_id}" / f"{topic}-{partition}" for node in cluster.nodes]
            ((records, _),) = set(map(_digest, folders))
            assert records == count // PARTITIONS > 0


def test_0_1_0_shares_no_cluster_with_this_version_but_its_data_and_clients_work(
    nodes: MixedNodes, tmp_path: Path
) -> None:
    cluster, first_release = nodes.cluster, install_release("0.1.0", tmp_path)

    def assert_is_refused(node_id: int, program: Program) -> None:
        nodes.processes[node_id].terminate()
        nodes.processes[node_id].wait(LIMIT_S)
        nodes.start(node_id, program)
        assert nodes.processes[node_id].wait(LIMIT_S) == 1
        assert "upgrade all nodes to 0.2.0 first" in cluster.nodes[node_id - 1].log.read_text("utf-8")
        assert [process.poll() for process in nodes.processes.values()].count(None) == 2

    def old_client(line: str) -> list[str]:
        words = [sys.executable, "-m", "ottla", *line.split(), "--bootstrap", cluster.bootstrap]
        return subprocess.check_output(words, env=first_release, cwd=tmp_path, input="apple", text=True).split()

    for node_id in (1, 2, 3):
        nodes.start(node_id, first_release)
    nodes.wait_until_healthy()
    old_client("topics create orders")
    old_client("produce orders")
    assert_is_refused(1, CURRENT)
    # After a kill, the stored registrations look like those of running brokers.
    for process in nodes.processes.values():
        process.kill()
        process.wait(LIMIT_S)
    for node_id in (1, 2, 3):
        nodes.start(node_id, CURRENT)
    nodes.wait_until_healthy()
    assert_is_refused(2, first_release)
    old_client("produce orders")
    assert old_client("consume orders --from-beginning --exit") == ["apple", "apple"]


async def _set_kafkas_settings(bootstrap: str) -> None:
    async with Admin(bootstrap) as admin:
        await admin.create_topic("created", configs=TOPIC_DEFAULTS | {"max.message.bytes": "20971520"})
        await admin.create_topic("altered")
        await admin.alter_topic_configs("altered", set_=TOPIC_DEFAULTS | {"max.message.bytes": "2147483647"})
        await admin.create_topic("inherits")
        brokers = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER)
        await admin.alter_configs(brokers, set_={"message.max.bytes": "104857600"})


async def _size_limit(bootstrap: str, topic: str) -> str:
    async with Admin(bootstrap) as admin:
        return next(entry.value for entry in await admin.topic_configs(topic) if entry.name == "max.message.bytes")


def test_an_earlier_release_reads_the_settings_that_it_would_have_refused(old: Program, nodes: MixedNodes) -> None:
    cluster = nodes.cluster
    for node_id in (1, 2, 3):
        nodes.start(node_id, CURRENT)
    nodes.wait_until_healthy()
    asyncio.run(_set_kafkas_settings(cluster.bootstrap))
    nodes.stop()
    logs = "".join(node.log.read_text(encoding="utf-8") for node in cluster.nodes)
    for setting in ("max.message.bytes=20971520", "max.message.bytes=2147483647", "message.max.bytes=104857600"):
        assert f"{setting} is above the maximum, so 16777216 applies" in logs
    for node_id in (1, 2, 3):
        nodes.start(node_id, old)
    nodes.wait_until_healthy()
    for topic in ("created", "altered", "inherits"):
        assert asyncio.run(_size_limit(cluster.bootstrap, topic)) == "16777216"
    nodes.stop()
    for node_id in (1, 2, 3):
        nodes.start(node_id, CURRENT)
    nodes.wait_until_healthy()
    command(cluster, f"cluster raise-level {LATEST_METADATA_LEVEL}")
    command(cluster, "topics alter created --config max.message.bytes=20971520")
    assert asyncio.run(_size_limit(cluster.bootstrap, "created")) == "20971520"


def test_a_new_node_serves_its_calls_with_a_leader_of_0_3_0(nodes: MixedNodes, tmp_path: Path) -> None:
    old = install_release("0.3.0", tmp_path)
    for node_id, program in ((1, CURRENT), (2, old), (3, old)):
        nodes.start(node_id, program)
    nodes.wait_until_healthy()
    with (
        grpc.insecure_channel(nodes.cluster.node(1).grpc, [("grpc.enable_http_proxy", 0)]) as new_node,
        grpc.insecure_channel(nodes.cluster.node(2).grpc, [("grpc.enable_http_proxy", 0)]) as leader,
    ):
        admin, client = AdminServiceStub(new_node), MessagingServiceStub(new_node)
        topic = admin_pb2.NewTopic(name="orders", assignments=[admin_pb2.ReplicaAssignment(broker_ids=[2, 3])])
        admin.CreateTopics(admin_pb2.CreateTopicsRequest(topics=[topic]), timeout=LIMIT_S)
        records = [Record(key_text="k", value_text=value) for value in "abcd"]
        client.Publish(pb.PublishRequest(topic="orders", records=records), timeout=LIMIT_S)

        deletion = admin_pb2.DeleteRecordsRequest(
            partitions=[admin_pb2.RecordsToDelete(topic="orders", before_offset=1)]
        )
        (refused,) = admin.DeleteRecords(deletion, timeout=LIMIT_S).partitions
        assert refused.error.code == ErrorCode.NOT_LEADER_OR_FOLLOWER.value
        (deleted,) = AdminServiceStub(leader).DeleteRecords(deletion, timeout=LIMIT_S).partitions
        assert deleted.log_start_offset == 1

        reads: list[tuple[dict[str, Any], str]] = [
            ({"tail": 2}, "cd"),
            ({"tail": 9, "key_text": "k", "key_partition_only": True}, "bcd"),
            ({"start_offsets": {0: 0}, "skip_deleted": True}, "bcd"),
        ]
        for fields, values in reads:
            request = pb.ReadRequest(topic="orders", text=True, stop_when_caught_up=True, **fields)
            responses = client.Read(request, timeout=LIMIT_S)
            assert "".join(item.record.value_text for response in responses for item in response.records) == values

        *_, last = client.Read(pb.ReadRequest(topic="orders", stop_when_caught_up=True), timeout=LIMIT_S)
        publish = pb.PublishRequest(topic="orders", records=records, request_id="conditional")
        for stub, status in ((client, "UNAVAILABLE"), (MessagingServiceStub(leader), "UNIMPLEMENTED")):
            with pytest.raises(grpc.RpcError, match=status):
                stub.PublishConditional(pb.PublishConditionalRequest(publish=publish, cursor=last.cursor), timeout=10)
        responses = client.Read(pb.ReadRequest(topic="orders", cursor=last.cursor, stop_when_caught_up=True))
        assert not any(response.records for response in responses)
