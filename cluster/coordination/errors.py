"""Errors of all coordinators, with Kafka's error codes."""

from ottla.errors import ErrorCode, OttlaError


class CoordinatorError(OttlaError):
    """The base class of coordinator errors."""


class NotCoordinatorError(CoordinatorError):
    """Another broker is the coordinator."""

    code = ErrorCode.NOT_COORDINATOR
    retriable = True


class CoordinatorLoadInProgressError(CoordinatorError):
    """This broker has just become the coordinator and is still loading the state."""

    code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    retriable = True


class CoordinatorNotAvailableError(CoordinatorError):
    """There is currently no coordinator."""

    code = ErrorCode.COORDINATOR_NOT_AVAILABLE
    retriable = True


class StateTooLargeError(CoordinatorError):
    """Records that belong together do not fit into one batch of the log.

    Kafka uses UNKNOWN_SERVER_ERROR here, which says less; clients treat both alike.
    """

    code = ErrorCode.MESSAGE_TOO_LARGE
