"""One input of the fuzzer: a call of `ottla.v1`, and how its caller behaves."""

import random
import re
from collections.abc import Sequence
from dataclasses import dataclass

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from google.protobuf.text_format import MessageToString

from ottla.v1 import admin_pb2, groups_pb2, log_pb2, messaging_pb2
from tests.fuzz.grpc_listener.requests import FAULTS, Requests

METHODS: Sequence[MethodDescriptor] = [
    method
    for file in (admin_pb2, groups_pb2, log_pb2, messaging_pb2)
    for service in file.DESCRIPTOR.services_by_name.values()
    for method in service.methods
]
OFTEN = (
    "Produce", "StreamProduce", "Fetch", "StreamFetch", "ConsumerGroupHeartbeat", "CommitOffsets", "Publish",
    "StreamPublish", "Read", "Consume", "Pull", "Acknowledge",
)  # fmt: skip
SELDOM = ("DescribeCluster", "UnregisterBroker", "AddVoter", "RemoveVoter", "TransferLeadership")
WEIGHTS = [6 if method.name in OFTEN else 1 if method.name in SELDOM else 2 for method in METHODS]
MAX_WAIT_S = (0.0, 0.002, 0.005, 0.01, 0.01, 0.05, 0.3)
"""How long a caller waits before it leaves, often while its request or stream is still being handled."""
STREAMED = (0, 1, 1, 2, 3, 10)
SHOWN = 1000
LONG = re.compile(r"(\S{80})\S{80,}")


@dataclass(frozen=True)
class Call:
    """requests: one request, or the messages of a stream. ends_side: whether the caller half-closes its stream;
    otherwise it stays silent until it leaves. reads: how many responses it reads before it stops reading.
    """

    number: int
    method: MethodDescriptor
    requests: Sequence[Message]
    max_wait_s: float
    ends_side: bool
    reads: int

    def __str__(self) -> str:
        said = " ".join(MessageToString(each, as_one_line=True) for each in self.requests)
        said = LONG.sub(lambda found: f"{found[1]}... ({len(found[0])})", said)
        return f"input {self.number}: {self.method.name} {said[:SHOWN]}"


def call_of(seed: int, number: int) -> Call:
    """Return a call that depends only on the seed and the number, not on earlier calls."""
    rng = random.Random(f"{seed}-{number}")
    (method,) = rng.choices(METHODS, WEIGHTS)
    requests = Requests(rng)
    made = []
    for _ in range(rng.choice(STREAMED) if method.client_streaming else 1):
        made.append(GetMessageClass(method.input_type)())
        requests.fill(made[-1])
    for _ in range(rng.choice(FAULTS) if made else 0):
        requests.spoil(rng.choice(made))
    return Call(
        number,
        method,
        made,
        max_wait_s=rng.choice(MAX_WAIT_S),
        ends_side=rng.random() < 0.7,
        reads=rng.choice((0, 1, 1000, 1000)),
    )
