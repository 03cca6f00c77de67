"""A node's pings end the connection of a frozen Consume client, and keep that of an idle one."""

import signal
import subprocess
import sys
import time
from typing import Any

import pytest

from ottla.test_cluster.cluster import Cluster
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.integration.messaging.grpc_consumer import Stream

SESSION_TIMEOUT_S, SLACK_S = 45, 10
CLIENT = """
import queue, sys, grpc
from ottla.v1 import messaging_pb2 as pb, messaging_pb2_grpc as rpc

address, group, topic = sys.argv[1:]
channel = grpc.insecure_channel(address, [("grpc.http2.lookahead_bytes", 64 << 20)])
requests = queue.SimpleQueue()
requests.put(pb.ConsumeRequest(subscribe={"group": group, "topics": [topic], "max_outstanding_bytes": 64 << 20}))
for response in rpc.MessagingServiceStub(channel).Consume(iter(requests.get, None)):
    if response.records:
        print(flush=True)
"""


@pytest.mark.level("nightly")
@pytest.mark.parametrize("unread_records", [0, 40], ids=["idle", "its socket is full"])
def test_a_frozen_client_loses_its_partition(ottla_cluster: Cluster, listeners: list[Any], unread_records: int) -> None:
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()

    def publish(size: int) -> None:
        listeners[0].Publish(pb.PublishRequest(topic=topic, records=[log_pb2.Record(value_text="x" * size)]))

    publish(1)
    idle = Stream(listeners[1], ottla_cluster.group(), [ottla_cluster.topic(partitions=1)])
    command = [sys.executable, "-c", CLIENT, ottla_cluster.grpc.split(",")[0], group, topic]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as client:
        try:
            assert client.stdout is not None
            assert client.stdout.readline()
            client.send_signal(signal.SIGSTOP)
            frozen_s = time.monotonic()
            for _ in range(unread_records):
                publish(500_000)
            successor = Stream(listeners[2], group, [topic])
            while not successor.records and time.monotonic() - frozen_s < SESSION_TIMEOUT_S + SLACK_S:
                time.sleep(0.1)
            assert successor.records
            assert time.monotonic() - frozen_s > SESSION_TIMEOUT_S - 2 * SLACK_S
        finally:
            client.kill()
    assert not idle.has_ended
    successor.cancel()
    idle.cancel()
