"""Processes records as a member of the group billing, until SIGTERM or Ctrl+C. Arguments: ADDRESSES TOPIC."""

import logging
import os
import queue
import signal
import sys
import threading
import time
from collections.abc import Iterator

import grpc
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub

from nodes import Nodes

WORK_MS = int(os.environ.get("WORK_MS", "0"))

log = logging.getLogger(__name__)
stopping = threading.Event()


def process(received: pb.ReceivedRecord) -> None:
    """Replace this with your own work."""
    print(received.partition, received.record.offset, received.record.value_text, flush=True)
    time.sleep(WORK_MS / 1000)
    if received.record.value_text == "rotten":
        raise ValueError("the fruit is rotten")


def consume(client: MessagingServiceStub, topic: str) -> None:
    """Process the records of one stream until it ends."""
    subscription = pb.Subscription(group="billing", topics=[topic], text=True, max_deliveries=20, keepalive_ms=1000)
    requests = queue.SimpleQueue[pb.ConsumeRequest | None]()
    requests.put(pb.ConsumeRequest(subscribe=subscription))
    stream = client.Consume(iter(requests.get, None))
    try:
        for response in with_watchdog(stream):
            if response.leaving or stopping.is_set():
                # The node sends no more records, and ends the stream when the others are acked or nacked.
                requests.put(pb.ConsumeRequest(drain=True))
            for received in response.records:
                try:
                    process(received)
                except Exception as error:
                    log.exception("delivery %d failed", received.delivery)
                    message = str(error).encode(errors="backslashreplace")  # Protobuf takes only valid UTF-8
                    reason = pb.FailureReason(name=type(error).__name__, message=message.decode())
                    requests.put(pb.ConsumeRequest(nack=[pb.Nack(ack_id=received.ack_id, reason=reason)]))
                else:
                    requests.put(pb.ConsumeRequest(ack=[received.ack_id]))
    finally:
        requests.put(None)  # ends the thread in which gRPC reads the requests


def with_watchdog(stream: grpc.Call) -> Iterator[pb.ConsumeResponse]:
    """Yield the responses. The node sends one every second, so three seconds of silence mean that it hangs."""
    while True:
        watchdog = threading.Timer(3, stream.cancel)
        watchdog.start()
        try:
            response = next(stream, None)
        finally:
            watchdog.cancel()
        if response is None:
            return
        yield response


signal.signal(signal.SIGTERM, lambda *_: stopping.set())
signal.signal(signal.SIGINT, lambda *_: stopping.set())
nodes, topic = Nodes(sys.argv[1]), sys.argv[2]
while not stopping.is_set():
    try:
        consume(nodes.current, topic)
        nodes.fail_over()  # the node or this program is shutting down
    except grpc.RpcError as error:
        nodes.fail_over(error)
