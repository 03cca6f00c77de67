"""A client that does everything wrong until it is killed: `python -m ...bad_client SEED TOPIC GRPC HTTP KAFKA`.

It reads and never acknowledges, leaves in the middle of calls, and sends what is too large, broken or cut off. GRPC,
HTTP and KAFKA are addresses of one node.
"""

import http.client
import os
import random
import socket
import struct
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import confluent_kafka
import grpc

from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc as rpc

GROUPS = 5
TOO_LARGE = 20 << 20
KAFKA_FRAME_BYTES = 90 << 20


class BadClient:
    """Each method is one way to behave badly, and may end with any error."""

    def __init__(self, rng: random.Random, topic: str, kafka: str, http_address: str) -> None:
        self._rng = rng
        self._topic = topic
        self._kafka = kafka
        self._http = http_address
        self.listener: Any = None
        self.name = f"bad{rng.randrange(GROUPS)}"

    def consume_without_acks(self) -> None:
        """Disconnect without acknowledging the received records."""
        subscription = pb.Subscription(group=self.name, topics=[self._topic])
        stream = self.listener.Consume(iter([pb.ConsumeRequest(subscribe=subscription)]), timeout=3)
        next(stream)
        stream.cancel()

    def leave_while_pulling(self) -> None:
        """The deadline expires long before the node would answer."""
        self.listener.Pull(pb.PullRequest(group=self.name, topics=[self._topic]), timeout=0.2)

    def publish_too_much(self) -> None:
        """Publish a record that is too large for any topic."""
        self._publish(bytes(TOO_LARGE), timeout=5)

    def publish_in_a_hurry(self) -> None:
        """Give up before the response can arrive."""
        self._publish(b"hurry", timeout=0.002)

    def publish_nonsense(self) -> None:
        """Publish a record that has both `key` and `key_text`."""
        record = log_pb2.Record(key=b"a", key_text="b", value=b"nonsense")
        self.listener.Publish(pb.PublishRequest(topic="bad", records=[record]), timeout=5)

    def _publish(self, value: bytes, timeout: float) -> None:
        record = log_pb2.Record(value=value)
        self.listener.Publish(pb.PublishRequest(topic="bad", records=[record]), timeout=timeout)

    def break_off_http(self) -> None:
        """Announces a body and sends a part of it."""
        connection = http.client.HTTPConnection(self._http, timeout=5)
        connection.putrequest("POST", "/ottla.v1.MessagingService/Publish")
        connection.putheader("content-type", "application/json")
        connection.putheader("content-length", str(1 << 20))
        connection.endheaders(bytes(100_000))
        connection.close()

    def break_off_kafka(self) -> None:
        """Announces a long request, sends a part of it, and resets the connection."""
        host, port = self._kafka.split(":")
        with socket.create_connection((host, int(port)), timeout=5) as opened:
            opened.sendall(struct.pack(">i", KAFKA_FRAME_BYTES) + bytes(1 << 20))
            opened.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    def send_noise_to_kafka(self) -> None:
        """Send a frame of random bytes."""
        host, port = self._kafka.split(":")
        with socket.create_connection((host, int(port)), timeout=5) as opened:
            noise = self._rng.randbytes(1000)
            opened.sendall(struct.pack(">i", len(noise)) + noise)
            opened.recv(100)

    def join_a_group_and_forget_it(self) -> None:
        """Join a group and never leave it."""
        settings = {"bootstrap.servers": self._kafka, "group.id": self.name}
        consumer = confluent_kafka.Consumer(settings | {"auto.offset.reset": "earliest"})
        consumer.subscribe([self._topic])
        consumer.poll(2)

    def ways(self) -> list[Callable[[], None]]:
        """Return all ways to misbehave."""
        return [
            self.consume_without_acks,
            self.leave_while_pulling,
            self.publish_too_much,
            self.publish_in_a_hurry,
            self.publish_nonsense,
            self.break_off_http,
            self.break_off_kafka,
            self.send_noise_to_kafka,
            self.join_a_group_and_forget_it,
        ]


def main(seed: str, topic: str, address: str, http_address: str, kafka: str) -> None:
    """Misbehave until the process is killed."""
    rng = random.Random(seed)
    client = BadClient(rng, topic, kafka, http_address)
    with grpc.insecure_channel(address) as channel:
        client.listener = rpc.MessagingServiceStub(channel)
        while True:
            ways = client.ways()
            rng.shuffle(ways)
            for behave_badly in ways:
                with suppress(grpc.RpcError, OSError, http.client.HTTPException, StopIteration):
                    behave_badly()


if __name__ == "__main__":
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    main(*sys.argv[1:])
