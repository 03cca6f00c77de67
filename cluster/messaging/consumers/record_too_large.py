"""The error for records that do not fit into a client's response."""

from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord
from ottla.errors import ErrorCode, OttlaError


class RecordExceedsResponseError(OttlaError):
    """A record exceeds the client's maximum response size."""

    code = ErrorCode.RECORD_LIST_TOO_LARGE


def record_exceeds_response(delivery: DeliveredRecord, size: int) -> RecordExceedsResponseError:
    """Return the error of `exceeds_response` for a group's record."""
    return exceeds_response(delivery.source.topic, delivery.source.partition, delivery.record.offset, size)


def exceeds_response(topic: str, partition: int, offset: int, size: int) -> RecordExceedsResponseError:
    """Return an error that explains the solution, given the size of a response with only this record."""
    return RecordExceedsResponseError(
        f"the record at offset {offset} of {topic}-{partition} takes {size} bytes: set "
        f"max_response_bytes to {size} or more, and let the client's gRPC channel receive messages of {size + 1024} "
        "bytes (grpc.max_receive_message_length, MaxCallRecvMsgSize, maxInboundMessageSize)"
    )
