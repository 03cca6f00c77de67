"""Errors of the database integration."""

from ottla.errors import ErrorCode, OttlaError


class DatabaseError(OttlaError):
    """The database is unsuitable, or is used incorrectly."""

    code = ErrorCode.INVALID_REQUEST
