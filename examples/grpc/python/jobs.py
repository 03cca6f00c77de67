"""Runs slow jobs one at a time for the group jobs, until SIGTERM or Ctrl+C. Arguments: ADDRESSES TOPIC."""

import logging
import os
import signal
import sys
import threading
import time
from concurrent import futures

import grpc
from ottla.v1 import messaging_pb2 as pb

from nodes import Nodes

GROUP = "jobs"
WORK_MS = int(os.environ.get("WORK_MS", "0"))
# If this worker dies, another one gets its job after this time. A job may take longer.
DEADLINE_S = 6

log = logging.getLogger(__name__)
stopping = threading.Event()


def process(received: pb.ReceivedRecord) -> None:
    """Replace this with your own work."""
    print(received.partition, received.record.offset, received.record.value_text, flush=True)
    time.sleep(WORK_MS / 1000)
    if received.record.value_text == "rotten":
        raise ValueError("the fruit is rotten")


def acknowledge(request: pb.AcknowledgeRequest) -> None:
    """Send an ack, a nack or an extension, if necessary to several nodes."""
    for _ in range(20):
        try:
            if nodes.current.Acknowledge(request, timeout=2).ack_lost:
                log.warning("the lease has ended, so the job may run again")
            return
        except grpc.RpcError as error:
            nodes.fail_over(error)
    log.warning("no node has answered, so the job may run again")


def run(received: pb.ReceivedRecord) -> None:
    """Run a job in another thread, and extend its deadline until it ends."""
    with futures.ThreadPoolExecutor() as pool:
        job = pool.submit(process, received)
        while not futures.wait([job], timeout=DEADLINE_S / 3).done:
            acknowledge(pb.AcknowledgeRequest(group=GROUP, extend=[received.ack_id]))
    if error := job.exception():
        log.error("delivery %d failed", received.delivery, exc_info=error)
        message = str(error).encode(errors="backslashreplace")  # Protobuf takes only valid UTF-8
        reason = pb.FailureReason(name=type(error).__name__, message=message.decode())
        acknowledge(pb.AcknowledgeRequest(group=GROUP, nack=[pb.Nack(ack_id=received.ack_id, reason=reason)]))
    else:
        acknowledge(pb.AcknowledgeRequest(group=GROUP, ack=[received.ack_id]))


signal.signal(signal.SIGTERM, lambda *_: stopping.set())
signal.signal(signal.SIGINT, lambda *_: stopping.set())
nodes, topic = Nodes(sys.argv[1]), sys.argv[2]
pull = pb.PullRequest(
    group=GROUP,
    topics=[topic],
    text=True,
    max_deliveries=20,
    ack_deadline_ms=DEADLINE_S * 1000,
    max_wait_ms=1000,  # short, so that an idle worker stops soon
)
while not stopping.is_set():
    try:
        for received in nodes.current.Pull(pull, timeout=10).records:
            run(received)
    except grpc.RpcError as error:
        nodes.fail_over(error)
