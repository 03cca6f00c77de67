"""Errors of requests about dead letters."""

from ottla.errors import ErrorCode, OttlaError


class DeadLetterNotFoundError(OttlaError):
    """The dead letter does not exist, or the group has none."""

    code = ErrorCode.INVALID_REQUEST


class NotRedrivableError(OttlaError):
    """No handler can get the dead letter."""

    code = ErrorCode.INVALID_REQUEST


class RetryNotFoundError(OttlaError):
    """No such record waits for a retry."""

    code = ErrorCode.INVALID_REQUEST
