"""Books a seat for each input line "SEAT CUSTOMER". Arguments: ADDRESSES TOPIC."""

import random
import sys
import time
import uuid

import grpc
from ottla.v1 import messaging_pb2 as pb

from cache import start_cache
from nodes import Nodes

topic, nodes, cache = sys.argv[2], Nodes(sys.argv[1]), start_cache(*sys.argv[1:])


def try_to_publish(request: pb.PublishConditionalRequest) -> bool:
    """Return True if the record is stored, and False if the caller must decide again."""
    while True:
        try:
            nodes.current.PublishConditional(request, timeout=2)
            return True
        except grpc.RpcError as error:
            if error.code().name in ("ABORTED", "FAILED_PRECONDITION", "OUT_OF_RANGE"):
                return False
            nodes.fail_over(error)


def book(seat: bytes, customer: str) -> bool:
    """Return whether this call has got the seat."""
    own_values = set()
    while True:
        with cache.changed:
            cache.changed.wait_for(lambda: cache.is_ready)
            booking, cursor = cache.values.get(seat), cache.cursor
        if booking is not None:
            return booking in own_values
        request_id = str(uuid.uuid4())
        value = f"{customer} {request_id}".encode()
        own_values.add(value)
        publish = pb.PublishRequest(topic=topic, records=[{"key": seat, "value": value}], request_id=request_id)
        if try_to_publish(pb.PublishConditionalRequest(publish=publish, cursor=cursor)):
            return True
        time.sleep(random.uniform(0.02, 0.1))  # the cache catches up meanwhile


for line in sys.stdin:
    seat, customer = line.split()
    print(seat, customer, "booked" if book(seat.encode(), customer) else "taken", flush=True)
