"""Errors of local clusters."""

from ottla.errors import ErrorCode, OttlaError


class LocalClusterError(OttlaError):
    """An error of a local cluster. Its message names the directory or node, and a remedy."""

    code = ErrorCode.INVALID_REQUEST
