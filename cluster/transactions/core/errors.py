"""Errors of transaction coordinators, with Kafka's error codes."""

from ottla.cluster.coordination.errors import CoordinatorError, CoordinatorNotAvailableError
from ottla.errors import ErrorCode


class ProducerFencedError(CoordinatorError):
    """The producer's epoch has ended: another producer has its transactional id, or its transaction has timed out."""

    code = ErrorCode.PRODUCER_FENCED


class InvalidProducerIdMappingError(CoordinatorError):
    """The transactional id is unknown, or belongs to another producer id."""

    code = ErrorCode.INVALID_PRODUCER_ID_MAPPING


class InvalidTransactionTimeoutError(CoordinatorError):
    """The timeout is not between 1 ms and `transaction.max.timeout.ms`."""

    code = ErrorCode.INVALID_TRANSACTION_TIMEOUT


class TransactionAbortableError(CoordinatorError):
    """The transaction cannot include a partition. The producer can continue after it has aborted."""

    code = ErrorCode.TRANSACTION_ABORTABLE


class TransactionalIdNotFoundError(CoordinatorError):
    """No producer has used this transactional id, or it has expired."""

    code = ErrorCode.TRANSACTIONAL_ID_NOT_FOUND


class ProducerIdNeededError(CoordinatorError):
    """The coordinator needs an unused producer id for this request. The broker supplies one and repeats the request."""

    code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    retriable = True


class CoordinatorFullError(CoordinatorNotAvailableError):
    """The coordinator has no memory for another transactional id, or for more partitions in transactions."""
