"""Prints and acknowledges records as a member of the group billing. Arguments: ADDRESSES TOPIC."""

import queue
import signal
import sys
import threading

import grpc
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub

from nodes import Nodes

stopping = threading.Event()


def consume(client: MessagingServiceStub, topic: str) -> None:
    """Process the records of one stream until it ends."""
    subscription = pb.Subscription(group="billing", topics=[topic], text=True, max_deliveries=5, keepalive_ms=1000)
    requests = queue.SimpleQueue[pb.ConsumeRequest | None]()
    requests.put(pb.ConsumeRequest(subscribe=subscription))
    stream = client.Consume(iter(requests.get, None))

    def drain(*_: object) -> None:
        stopping.set()
        requests.put(pb.ConsumeRequest(drain=True))

    signal.signal(signal.SIGTERM, drain)
    try:
        while True:
            # The node responds every second, so three seconds of silence mean that it hangs.
            watchdog = threading.Timer(3, stream.cancel)
            watchdog.start()
            try:
                response = next(stream, None)
            finally:
                watchdog.cancel()
            if response is None:
                return
            for received in response.records:
                print(received.partition, received.record.offset, received.record.value_text, flush=True)
            if response.records:
                requests.put(pb.ConsumeRequest(ack=[received.ack_id for received in response.records]))
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        requests.put(None)  # ends the thread in which gRPC reads the requests


nodes, topic = Nodes(sys.argv[1]), sys.argv[2]
while not stopping.is_set():
    try:
        consume(nodes.current, topic)
        nodes.fail_over()  # the node or this program is shutting down
    except grpc.RpcError as error:
        nodes.fail_over(error)
