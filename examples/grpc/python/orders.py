"""An order service without a database. Arguments: ADDRESSES [TOPIC].

It places an order for each input line. With the topic payments or timeouts, it works on that topic's jobs instead.
"""

import os
import random
import sys
import time
import uuid
from typing import Any

import grpc
from ottla.v1 import messaging_pb2 as pb

from nodes import Nodes

PAY_WITHIN_MS = int(os.environ.get("PAY_WITHIN_MS", "900000"))
WORK_MS = int(os.environ.get("WORK_MS", "0"))
ANSWERS = ("ABORTED", "FAILED_PRECONDITION", "OUT_OF_RANGE")


def call(method: str, request: object) -> Any:
    """Repeat a request through failures of nodes. Raises RpcError for the statuses in ANSWERS."""
    for _ in range(50):
        try:
            return getattr(nodes.current, method)(request, timeout=2)
        except grpc.RpcError as error:
            if error.code().name in ANSWERS:
                raise
            nodes.fail_over(error)
    sys.exit(f"no node has answered {method}: it may or may not take effect")


def message(topic: str, order: str, value: str, **options: int) -> pb.PublishRequest:
    """Return one record, with the order as its key."""
    return pb.PublishRequest(topic=topic, records=[{"key_text": order, "value_text": value}], **options)


def decide(order: str, state: str, event: str) -> tuple[str, list[pb.PublishRequest]]:
    """Return the new state and its jobs. No state returns, so an event that comes twice changes nothing."""
    match state, event:
        case "", "place":
            timer = message("timeouts", order, "expire", delay_ms=PAY_WITHIN_MS)
            return "placed", [message("payments", order, "charge"), timer]
        case "placed", "charge":
            return "paid", []
        case "placed", "expire":
            return "cancelled", []
        case "cancelled", "charge":
            return "refunded", [message("payments", order, "refund")]
    return state, []


def apply(order: str, event: str) -> str:
    """Change an order, and return its state."""
    for _ in range(100):
        found = call("Get", pb.GetRequest(topic="orders", key_text=order, text=True))
        state, jobs = decide(order, found.record.value_text, event)
        if state == found.record.value_text:
            return state
        request = pb.PublishAtomicConditionalRequest(
            publish=message("orders", order, state, partition=found.partition),
            cursor=found.cursor,
            others=jobs,
            request_id=str(uuid.uuid4()),
        )
        try:
            call("PublishAtomicConditional", request)
            return state
        except grpc.RpcError:  # ABORTED, FAILED_PRECONDITION or OUT_OF_RANGE
            time.sleep(random.uniform(0.01, 0.1))
    sys.exit(f"the order {order} was refused 100 times: check who else writes it")


def work(topic: str) -> None:
    """Apply each job of a topic to its order."""
    pull = pb.PullRequest(
        group=topic, topics=[topic], text=True, max_deliveries=20, max_wait_ms=1000, ack_deadline_ms=10_000
    )
    while True:
        for job in call("Pull", pull).records:
            order, event = job.record.key_text, job.record.value_text
            if topic == "payments":
                time.sleep(WORK_MS / 1000)  # call your payment provider, with the order and event as idempotency key
            print(order, event, apply(order, event), flush=True)
            call("Acknowledge", pb.AcknowledgeRequest(group=topic, ack=[job.ack_id]))


nodes = Nodes(sys.argv[1])
if len(sys.argv) > 2:
    work(sys.argv[2])
for line in sys.stdin:
    print(line.strip(), "place", apply(line.strip(), "place"), flush=True)
