"""Errors that only a broker returns."""

from uuid import UUID

from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError


class NotLeaderOrFollowerError(OttlaError):
    """This node does not lead the partition. The error carries the leader that the node knows (-1: none)."""

    code = ErrorCode.NOT_LEADER_OR_FOLLOWER
    retriable = True

    def __init__(self, message: str, leader_id: int = -1, leader_epoch: int = -1) -> None:
        super().__init__(message)
        self.leader_id = leader_id
        self.leader_epoch = leader_epoch


class UnknownTopicOrPartitionError(OttlaError):
    """This node knows no such topic or partition. The error is retriable, as in Kafka: the metadata may still be on its
    way.
    """

    code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    retriable = True


class TopicRecreatedError(OttlaError):
    """A client has named a topic's id, and the topic with that name has another one."""

    code = ErrorCode.UNKNOWN_TOPIC_ID

    @classmethod
    def of(cls, topic: str, actual: UUID, named: str) -> TopicRecreatedError:
        """Return the error for a request with the id `named`."""
        return cls(
            f"{topic} has the id {actual}, not {named[:40]!r}: it was deleted and recreated, so read its metadata again"
        )


class RetryLogClosedError(OttlaError):
    """A retry log refuses appends because it may be deleted. The error is not retriable: a writer must start over,
    since the same append could reach a recreated log.
    """

    code = ErrorCode.UNKNOWN_TOPIC_ID


class InternalTopicError(OttlaError):
    """The request writes to an internal topic or deletes from it."""

    code = ErrorCode.INVALID_TOPIC_EXCEPTION


class OffsetNotAvailableError(OttlaError):
    """A leader does not know the latest offset yet. A new one could answer less than its predecessor (KIP-207).

    Kafka sends this code to clients that do not know the newer OFFSET_NOT_AVAILABLE.
    """

    code = ErrorCode.LEADER_NOT_AVAILABLE
    retriable = True


class NotCaughtUpError(OttlaError):
    """This node has just started and has not caught up with the metadata log."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True


class UnknownLeaderEpochError(OttlaError):
    """The caller knows a newer leader epoch than this node. The node is behind; the caller should retry."""

    code = ErrorCode.UNKNOWN_LEADER_EPOCH
    retriable = True


class NotEnoughReplicasError(OttlaError):
    """The partition has fewer in-sync replicas than `min.insync.replicas`; nothing was appended."""

    code = ErrorCode.NOT_ENOUGH_REPLICAS
    retriable = True


class EarlierBatchFailedError(OttlaError):
    """An idempotent producer's batch was not appended, because the batch before it got a retriable error.

    Kafka has no code for this. After this one, clients retry their batches unchanged and in order.
    """

    code = ErrorCode.NOT_ENOUGH_REPLICAS
    retriable = True


class ReplicasTimedOutError(OttlaError):
    """The records were appended, but the in-sync replicas did not acknowledge them in time. They may still be
    committed.
    """

    code = ErrorCode.REQUEST_TIMED_OUT
    retriable = True


class InvalidRequiredAcksError(InvalidRequestError):
    """The request has a value of `acks` that Kafka does not define."""

    code = ErrorCode.INVALID_REQUIRED_ACKS


class ConfigurationError(OttlaError):
    """The node's own configuration is invalid."""

    code = ErrorCode.INVALID_CONFIG


class StoppingError(OttlaError):
    """The node is stopping. It may or may not have processed the request."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True

    def __init__(self, message: str = "this node is stopping: send the request to another node") -> None:
        super().__init__(message)
