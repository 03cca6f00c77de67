"""Stores exactly one payment for each checkout. It uses plain gRPC, not Ottla's SDK."""

import itertools
import json
import os
import queue
import sys
import threading
import time
import uuid

import grpc
import psycopg
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub

MISTAKE = os.environ.get("MISTAKE", "none")
if MISTAKE not in ("none", "not-idempotent"):
    sys.exit(f"there is no MISTAKE {MISTAKE}: use none or not-idempotent")

SUBSCRIPTION = pb.Subscription(
    group="payments",
    topics=["checkouts"],
    text=True,
    order=pb.DELIVERY_ORDER_PIPELINED,
    max_outstanding_records=50,
    keepalive_ms=1000,
    # The session timeout: after this time without an acknowledgement, another instance gets the records.
    max_processing_ms=6000,
)
# A database error ends the process, and Docker starts it again.
database = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)


def pay(order_id: int) -> None:
    """Store the payment, unless an earlier delivery of the record has done so."""
    print("paying", order_id)
    time.sleep(0.02)  # This stands for the real work.
    key = f"order-{order_id}"
    if MISTAKE == "not-idempotent":
        # Each delivery gets a new key, so the database cannot recognize the second one.
        key = str(uuid.uuid4())
    database.execute("insert into payments values (%s, %s) on conflict do nothing", (key, order_id))


def consume(node: MessagingServiceStub) -> None:
    """Process the records of one stream until it ends."""
    requests = queue.SimpleQueue[pb.ConsumeRequest | None]()
    requests.put(pb.ConsumeRequest(subscribe=SUBSCRIPTION))
    stream = node.Consume(iter(requests.get, None))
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
                pay(json.loads(received.record.value_text)["id"])
            requests.put(pb.ConsumeRequest(ack=[received.ack_id for received in response.records]))
    finally:
        requests.put(None)  # ends the thread in which gRPC reads the requests


for address in itertools.cycle(os.environ["OTTLA_BOOTSTRAP"].split(",")):
    with grpc.insecure_channel(address) as channel:
        try:
            consume(MessagingServiceStub(channel))
        except grpc.RpcError as error:
            print(f"{address}: {error.code().name}: {error.details()}")
    time.sleep(0.25)
