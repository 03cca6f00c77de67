"""Errors for the batches of idempotent and transactional producers."""

from ottla.errors import ErrorCode, OttlaError


class OutOfOrderSequenceError(OttlaError):
    """An idempotent producer's batch does not follow its last one: a batch in between was lost."""

    code = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


class InvalidProducerEpochError(OttlaError):
    """A newer incarnation of this producer has already written."""

    code = ErrorCode.INVALID_PRODUCER_EPOCH


class UnfamiliarProducerError(OttlaError):
    """The first batch of an unknown producer has a sequence above zero. It is accepted when it is sent again.

    Kafka has no code for this. After this one, clients retry the batches unchanged and in order; after
    UNKNOWN_PRODUCER_ID some clients fail forever.
    """

    code = ErrorCode.NOT_ENOUGH_REPLICAS
    retriable = True


class InvalidTransactionStateError(OttlaError):
    """A request does not fit the state of its producer's transaction."""

    code = ErrorCode.INVALID_TXN_STATE


class ConcurrentTransactionsError(OttlaError):
    """A request must wait until an earlier transaction is complete."""

    code = ErrorCode.CONCURRENT_TRANSACTIONS
    retriable = True


class TransactionCoordinatorFencedError(OttlaError):
    """A newer transaction coordinator has already written a marker for this producer."""

    code = ErrorCode.TRANSACTION_COORDINATOR_FENCED
