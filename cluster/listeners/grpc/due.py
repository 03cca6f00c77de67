"""Reads the due time of records from a gRPC request."""

from ottla.cluster.messaging.delays.due_time import DueTime
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import messaging_pb2 as pb

NANOS = 1_000_000_000


def due_of(request: pb.PublishRequest, now_wall_ms: int) -> DueTime | None:
    """Return the due time; None for immediate delivery. Raises InvalidRequestError."""
    if not request.HasField("deliver_at"):
        return DueTime.after(request.delay_ms, now_wall_ms)
    if request.delay_ms:
        raise InvalidRequestError("the request has both deliver_at and delay_ms: use only one")
    seconds, nanos = request.deliver_at.seconds, request.deliver_at.nanos
    if not 0 <= nanos < NANOS:
        raise InvalidRequestError(f"deliver_at has {nanos} nanos; the range is 0 to {NANOS - 1}")
    # This rounds up, so that no record is delivered before its time.
    return DueTime.at(seconds * 1000 + -(-nanos // 1_000_000), now_wall_ms)
