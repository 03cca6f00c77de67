"""Translates OttlaError for gRPC: to `ottla.v1.Error` in results, and to a status with google.rpc details for whole
calls.
"""

import grpc
from google.protobuf.any_pb2 import Any
from google.protobuf.duration_pb2 import Duration
from google.rpc.error_details_pb2 import ErrorInfo, RetryInfo
from google.rpc.status_pb2 import Status

from ottla.cluster.grpc_transport import headers
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import Refusal
from ottla.v1 import common_pb2 as pb

DOMAIN = "ottla"


_STATUS = {
    ErrorCode.OFFSET_OUT_OF_RANGE: grpc.StatusCode.OUT_OF_RANGE,
    ErrorCode.POSITION_OUT_OF_RANGE: grpc.StatusCode.OUT_OF_RANGE,
    ErrorCode.INCONSISTENT_TOPIC_ID: grpc.StatusCode.OUT_OF_RANGE,
    ErrorCode.CORRUPT_MESSAGE: grpc.StatusCode.DATA_LOSS,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: grpc.StatusCode.NOT_FOUND,
    ErrorCode.UNKNOWN_TOPIC_ID: grpc.StatusCode.NOT_FOUND,
    ErrorCode.VOTER_NOT_FOUND: grpc.StatusCode.NOT_FOUND,
    ErrorCode.BROKER_ID_NOT_REGISTERED: grpc.StatusCode.NOT_FOUND,
    ErrorCode.RESOURCE_NOT_FOUND: grpc.StatusCode.NOT_FOUND,
    ErrorCode.TOPIC_ALREADY_EXISTS: grpc.StatusCode.ALREADY_EXISTS,
    ErrorCode.DUPLICATE_VOTER: grpc.StatusCode.ALREADY_EXISTS,
    ErrorCode.GROUP_ID_NOT_FOUND: grpc.StatusCode.NOT_FOUND,
    ErrorCode.REQUEST_TIMED_OUT: grpc.StatusCode.DEADLINE_EXCEEDED,
    ErrorCode.MESSAGE_TOO_LARGE: grpc.StatusCode.INVALID_ARGUMENT,
    ErrorCode.RECORD_LIST_TOO_LARGE: grpc.StatusCode.RESOURCE_EXHAUSTED,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED: grpc.StatusCode.PERMISSION_DENIED,
    ErrorCode.GROUP_AUTHORIZATION_FAILED: grpc.StatusCode.PERMISSION_DENIED,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: grpc.StatusCode.PERMISSION_DENIED,
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED: grpc.StatusCode.PERMISSION_DENIED,
    ErrorCode.PRODUCER_FENCED: grpc.StatusCode.FAILED_PRECONDITION,
    ErrorCode.INVALID_TXN_STATE: grpc.StatusCode.FAILED_PRECONDITION,
    ErrorCode.KEY_CONFLICT: grpc.StatusCode.ABORTED,
    ErrorCode.CURSOR_TOO_OLD: grpc.StatusCode.FAILED_PRECONDITION,
    ErrorCode.KEY_MAY_BE_ELSEWHERE: grpc.StatusCode.FAILED_PRECONDITION,
    ErrorCode.KEY_INDEX_FULL: grpc.StatusCode.FAILED_PRECONDITION,
    ErrorCode.REQUEST_ID_REQUIRED: grpc.StatusCode.FAILED_PRECONDITION,
    ErrorCode.SASL_AUTHENTICATION_FAILED: grpc.StatusCode.UNAUTHENTICATED,
    ErrorCode.SECURITY_DISABLED: grpc.StatusCode.FAILED_PRECONDITION,
    ErrorCode.THROTTLING_QUOTA_EXCEEDED: grpc.StatusCode.RESOURCE_EXHAUSTED,
    ErrorCode.KAFKA_STORAGE_ERROR: grpc.StatusCode.UNAVAILABLE,
}


def status_code(error: OttlaError) -> grpc.StatusCode:
    """Return the matching gRPC status: UNAVAILABLE for retriable errors, INVALID_ARGUMENT for errors of the caller."""
    status = _STATUS.get(error.code)
    if status is not None:
        return status
    if error.retriable:
        return grpc.StatusCode.UNAVAILABLE
    if error.code == ErrorCode.UNKNOWN_SERVER_ERROR:
        return grpc.StatusCode.INTERNAL
    return grpc.StatusCode.INVALID_ARGUMENT


def to_proto(error: OttlaError, leader: pb.LeaderHint | None = None) -> pb.Error:
    """Return the error of one partition, topic or resource."""
    return pb.Error(
        code=pb.ErrorCode.ValueType(max(error.code.value, 0)),
        message=str(error),
        retriable=error.retriable,
        retry_after_ms=error.retry_after_ms if error.retriable else 0,
        leader=leader,
    )


def of_refusal(refusal: Refusal | None) -> pb.Error | None:
    """Return the error of one refused item; None if the controller accepted it."""
    return None if refusal is None else to_proto(refusal.to_error())


def of_code(code: int, subject: str) -> pb.Error | None:
    """Return the error for a Kafka error code; None for no error. `subject` names the refused item."""
    if not code:
        return None
    error_code = ErrorCode(code)
    retriable = error_code in _RETRIABLE_CODES
    return pb.Error(
        code=pb.ErrorCode.ValueType(max(error_code.value, 0)),
        message=f"{subject}: {_MESSAGES.get(error_code, 'refused')}",
        retriable=retriable,
        retry_after_ms=OttlaError.retry_after_ms if retriable else 0,
    )


_RETRIABLE_CODES = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.CONCURRENT_TRANSACTIONS,
        ErrorCode.UNSTABLE_OFFSET_COMMIT,
    }
)
_MESSAGES = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "there is no such partition",
    ErrorCode.UNKNOWN_TOPIC_ID: "the topic was deleted and created again: read the new one, and commit its offsets",
    ErrorCode.GROUP_AUTHORIZATION_FAILED: "no ACL allows this for the group",
    ErrorCode.OFFSET_METADATA_TOO_LARGE: "the offset's metadata is longer than offset.metadata.max.bytes",
    ErrorCode.MESSAGE_TOO_LARGE: "the group's state exceeds the maximum batch size",
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS: "the coordinator is still loading its state: try again",
    ErrorCode.COORDINATOR_NOT_AVAILABLE: "there is no coordinator at the moment: try again",
    ErrorCode.NOT_COORDINATOR: "another node is the coordinator: ask FindCoordinator",
    ErrorCode.ILLEGAL_GENERATION: "the group has another generation: join again",
    ErrorCode.UNKNOWN_MEMBER_ID: "the group does not know this member",
    ErrorCode.REBALANCE_IN_PROGRESS: "the group is rebalancing: join again",
    ErrorCode.MEMBER_ID_REQUIRED: "join with the member id of this response",
    ErrorCode.FENCED_INSTANCE_ID: "another process has joined as this static member",
    ErrorCode.CONCURRENT_TRANSACTIONS: "the producer's last transaction is still ending: try again",
    ErrorCode.INVALID_PRODUCER_EPOCH: "the transaction has timed out, or another producer has its transactional id",
    ErrorCode.INVALID_PRODUCER_ID_MAPPING: "the transactional id has expired or has another producer id",
}


def status_of(error: OttlaError) -> Status:
    """Return the gRPC status of a refused call with google.rpc details. The HTTP listener uses it, too."""
    details = [_pack(ErrorInfo(reason=error.code.name, domain=DOMAIN, metadata=dict(error.metadata)))]
    if error.retriable:
        details.append(_pack(RetryInfo(retry_delay=_duration(error.retry_after_ms))))
    return Status(code=status_code(error).value[0], message=str(error), details=details)


def call_status(error: OttlaError) -> headers.Status:
    """Return the status that ends a call with this error."""
    # A frame of the traceback may refer to the error. That cycle would keep the call's requests in memory.
    error.__traceback__ = None
    details = ("grpc-status-details-bin", status_of(error).SerializeToString())
    return headers.Status(status_code(error), str(error), (details,))


def _duration(milliseconds: int) -> Duration:
    duration = Duration()
    duration.FromMilliseconds(milliseconds)
    return duration


def _pack(message: ErrorInfo | RetryInfo) -> Any:
    packed = Any()
    packed.Pack(message)
    return packed
