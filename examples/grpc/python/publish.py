"""Publishes each line of its input, with the first word as the key. Arguments: ADDRESSES TOPIC."""

import sys
import uuid

import grpc
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record

from nodes import Nodes


def publish(nodes: Nodes, topic: str, record: Record) -> pb.PublishedRecord:
    """Store a record once. All attempts have the same id, which the cluster remembers for five minutes."""
    request = pb.PublishRequest(topic=topic, records=[record], request_id=str(uuid.uuid4()))
    for _ in range(50):
        try:
            return nodes.current.Publish(request, timeout=2).records[0]
        except grpc.RpcError as error:
            nodes.fail_over(error)
    sys.exit("no node has confirmed the record: it may or may not be stored")


nodes, topic = Nodes(sys.argv[1]), sys.argv[2]
for line in sys.stdin:
    value = line.rstrip("\n")
    stored = publish(nodes, topic, Record(key_text=value.split(" ")[0] or None, value_text=value))
    print(stored.partition, stored.offset, value, flush=True)
