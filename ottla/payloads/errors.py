"""Errors of values, annotations and schema registries."""

from ottla.errors import ErrorCode, OttlaError


class AnnotationError(OttlaError):
    """The annotated type of a parameter cannot be read from a record."""

    code = ErrorCode.INVALID_REQUEST


class PayloadError(OttlaError):
    """A value cannot be read as the expected type, or an object cannot be written. A retry is useless."""

    code = ErrorCode.INVALID_RECORD


class SchemaRegistryError(OttlaError):
    """The schema registry is unavailable or refuses a request. This is not the record's fault: it can be retried once
    the registry, its address or the credentials are fixed.
    """

    code = ErrorCode.INVALID_REQUEST
    retriable = True
