"""The SDK's exceptions. Broker errors have Kafka's error code; `retriable` tells whether a retry can help."""

from typing import Any, Protocol, cast

import grpc
import grpc.aio
from google.rpc.error_details_pb2 import ErrorInfo, RetryInfo
from grpc_status.rpc_status import from_call

from ottla.errors import ErrorCode, OttlaError
from ottla.v1 import common_pb2

DENIALS = frozenset(
    (ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.GROUP_AUTHORIZATION_FAILED, ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
)
"""The codes with which a node refuses a client that lacks a right."""
UNREACHABLE = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED)
"""The statuses after which a client tries another node. A proxy, or a node of 0.6.0, may end a call with CANCELLED."""


class ClientError(OttlaError):
    """Base class of the SDK's exceptions."""


class BrokerError(ClientError):
    """A broker rejected the request. `leader_id` and `leader_address` name the current leader if known, otherwise -1
    and "".

    Args:
        error: The error in the broker's response.
    """

    def __init__(self, error: common_pb2.Error) -> None:
        super().__init__(f"{error.message} ({code_name(error.code)})" if error.code else error.message)
        self.code = ErrorCode(error.code) if error.code else ErrorCode.UNKNOWN_SERVER_ERROR
        self.retriable = error.retriable
        hint = error.leader if error.HasField("leader") else None
        self.leader_id = hint.leader_id if hint else -1
        self.leader_epoch = hint.leader_epoch if hint else -1
        self.leader_address = f"{hint.host}:{hint.port}" if hint and hint.host else ""

    @classmethod
    def of_call(cls, error: grpc.aio.AioRpcError) -> BrokerError:
        """Create it from the status and google.rpc details of a failed call.

        Args:
            error: The exception of gRPC.
        """
        details = common_pb2.Error(message=plain_reason(error))
        status = from_call(cast("Any", error))
        for packed in status.details if status is not None else ():
            info, retry = ErrorInfo(), RetryInfo()
            if packed.Unpack(info):
                details.code = common_pb2.ErrorCode.Value(f"ERROR_CODE_{info.reason}")
            elif packed.Unpack(retry):
                details.retriable = True
        return cls(details)


def plain_reason(error: grpc.aio.AioRpcError) -> str:
    """Return why a call failed, without gRPC's internal details."""
    details = error.details() or ""
    for sign, words in _SIGNS:
        if sign in details:
            return words
    if error.code() is grpc.StatusCode.UNIMPLEMENTED:
        return "the server does not support this call: check that it is an Ottla node of this release"
    return details or error.code().name


# Parts of gRPC's messages, and their meanings.
_SIGNS = (
    ("Connection refused", "connection refused"),
    ("lookup failed", "unknown host"),
    ("hostname lookup error", "unknown host"),
    ("No route to host", "no route to host"),
    ("Network is unreachable", "network unreachable"),
    ("Deadline Exceeded", "no response in time"),
    ("Socket closed", "the connection was closed"),
    ("Connection reset", "the connection was closed"),
    ("Secure read failed", "the connection was closed"),
    ("Trying to connect an http1.x server", "the server does not support gRPC"),
)


class NoBrokerError(ClientError):
    """No broker responds, or none can handle the request: the addresses are wrong, the cluster is down, or it has no
    controller.
    """

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True


class TlsError(ClientError):
    """The client's TLS settings do not fit those of the listener: for example, it does not trust the node's CA."""

    code = ErrorCode.INVALID_CONFIG


class AuthenticationError(BrokerError):
    """A node has refused the client's password, token or certificate, or requires one.

    Args:
        address: The node's address.
        reason: What the node has said.
    """

    def __init__(self, address: str, reason: str) -> None:
        super().__init__(
            common_pb2.Error(
                message=f"{address} refuses the login ({reason.rstrip('.')}): check the user, password or token in the "
                f"client's configuration (--client-config, OTTLA_CLIENT_CONFIG or ottla.ClientConfig)"
            )
        )
        self.code = ErrorCode.SASL_AUTHENTICATION_FAILED


class OtherClusterError(ClientError):
    """A test has replaced the cluster that the client is connected to."""

    code = ErrorCode.INVALID_REQUEST


class DeliveryTimeoutError(ClientError):
    """A record was not acknowledged within `delivery_timeout_s`. The cause describes the last problem."""

    code = ErrorCode.REQUEST_TIMED_OUT


class UnknownOutcomeError(DeliveryTimeoutError):
    """A record was sent, and may or may not be in the log. Sending it again may append it twice."""


class UndeliveredError(ClientError):
    """Records whose futures were not awaited have failed. The cause is the first error."""

    code = ErrorCode.UNKNOWN_SERVER_ERROR


class TransactionAbortedError(ClientError):
    """A temporary problem has aborted the transaction, so it has no effect. Run it again with the same producer."""

    code = ErrorCode.TRANSACTION_ABORTABLE
    retriable = True


class ProducerFencedError(ClientError):
    """The producer has lost its transactional id, usually to a newer one. Its transaction has no effect. Close it."""

    code = ErrorCode.PRODUCER_FENCED


class UnknownCommitError(ClientError):
    """The transaction may or may not be committed, but never in part. Close the producer."""

    code = ErrorCode.REQUEST_TIMED_OUT


class RecordTooLargeError(ClientError):
    """A record is larger than the topic's `max.message.bytes`. It was not sent."""

    code = ErrorCode.MESSAGE_TOO_LARGE


class ClaimCheckError(ClientError):
    """A large value cannot be stored or read. It is `retriable` if the object store is unavailable or denies access,
    but not if the value is missing or damaged, or its claim check is refused.

    Args:
        message: What has failed.
        retriable: Whether another attempt can succeed.
    """

    def __init__(self, message: str, *, retriable: bool = False) -> None:
        super().__init__(message)
        self.retriable = retriable
        self.code = ErrorCode.KAFKA_STORAGE_ERROR if retriable else ErrorCode.INVALID_RECORD


class NoValueStoreError(ClaimCheckError):
    """A record has a claim check, and the client has no `claim.check.url`."""


class MisplacedKeyError(ClientError):
    """A key of a table has a value in another partition than the one that `update` writes it to. Other keys work.

    Args:
        message: The cause and the remedy.
        key: The key.
        partitions: The partitions in which it has a value.
        home_partition: The partition that `update` writes it to.
    """

    code = ErrorCode.INVALID_RECORD

    def __init__(self, message: str, key: bytes, partitions: list[int], home_partition: int) -> None:
        super().__init__(message)
        self.key = key
        self.partitions = partitions
        self.home_partition = home_partition


class KeysWouldMoveError(ClientError):
    """A topic that has records was to gain partitions without `move_keys`. Nothing was changed."""

    code = ErrorCode.INVALID_PARTITIONS


class NoPartitionError(ClientError):
    """The topic has no partition with that number."""

    code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


class OpenTransactionError(ClientError):
    """A transaction has outlasted its timeout, and keeps a reader from the end of a partition."""

    code = ErrorCode.REQUEST_TIMED_OUT


class BufferFullError(ClientError):
    """`buffer_memory` was full for `max_block_s`: the program sends records faster than the cluster accepts them."""

    code = ErrorCode.REQUEST_TIMED_OUT
    retriable = True


class NoOffsetError(ClientError):
    """A partition has no committed offset, or its topic was created again, and `auto_offset_reset` is "error"."""

    code = ErrorCode.OFFSET_OUT_OF_RANGE


class UnreadableRecordsError(ClientError):
    """Records of a partition are encoded incorrectly, or a large value is missing or refused. The consumer stays at
    this position and raises the error again until the program calls `seek`; `next_offset` is the first offset after
    them.

    Args:
        topic: The name of the topic.
        partition: The number of the partition.
        offset: The first unreadable offset.
        next_offset: The first offset after the unreadable records.
        why: The reason.
    """

    code = ErrorCode.INVALID_RECORD

    def __init__(self, topic: str, partition: int, offset: int, next_offset: int, why: str) -> None:
        super().__init__(
            f"{topic}-{partition} cannot be read from offset {offset} to {next_offset - 1}: {why}; seek to "
            f"{next_offset} to skip them"
        )
        self.topic = topic
        self.partition = partition
        self.offset = offset
        self.next_offset = next_offset
        self.reason = why


class NotMemberError(ClientError):
    """The consumer is not a member of its group at the moment. The next poll rejoins it."""

    code = ErrorCode.UNKNOWN_MEMBER_ID


class ForkedError(ClientError):
    """The process was forked after Ottla had been used."""

    code = ErrorCode.INVALID_REQUEST


class ClosedError(ClientError):
    """The client was closed."""

    code = ErrorCode.INVALID_REQUEST


def is_refusal(error: grpc.aio.AioRpcError) -> bool:
    """Return whether a broker rejected the call, as opposed to a network error: brokers add google.rpc details."""
    return from_call(cast("Any", error)) is not None


def code_name(code: int) -> str:
    """Return Kafka's name for an error code."""
    try:
        return ErrorCode(code).name
    except ValueError:
        return f"error {code}"


class _HasError(Protocol):
    @property
    def error(self) -> common_pb2.Error: ...


def refused(response: _HasError) -> BrokerError | None:
    """Return the error of a response, or of a part of one, if it has one."""
    return BrokerError(response.error) if response.error.code or response.error.message else None


def raise_error(response: _HasError) -> None:
    """Raise BrokerError if a response, or a part of one, has an error."""
    if response.error.code or response.error.message:
        raise BrokerError(response.error)


class suppress_codes:  # noqa: N801 - like contextlib.suppress
    """Continues after its block if a broker refuses a request with one of these codes."""

    def __init__(self, *codes: ErrorCode) -> None:
        self._codes = codes

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        return isinstance(error, BrokerError) and error.code in self._codes
