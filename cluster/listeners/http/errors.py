"""Retriable errors of calls over HTTP."""

from ottla.errors import ErrorCode, OttlaError


class BusyError(OttlaError):
    """The node is too busy or not ready. The request may be sent again to any node."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True


class DeadlineExceededError(OttlaError):
    """The caller's timeout has expired. The call may or may not have been processed."""

    code = ErrorCode.REQUEST_TIMED_OUT
    retriable = True
