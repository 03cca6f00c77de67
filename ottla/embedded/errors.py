"""Errors of embedded clusters."""

from ottla.errors import ErrorCode, OttlaError


class EmbeddedError(OttlaError):
    """An embedded cluster cannot carry out a request."""

    code = ErrorCode.INVALID_REQUEST
