"""Errors of the chaos tool itself, as opposed to the anomalies that it finds."""

from ottla.errors import ErrorCode, OttlaError


class ChaosError(OttlaError):
    """A test cannot be carried out: a file is invalid, a hook has failed, or the cluster is not available."""

    code = ErrorCode.INVALID_REQUEST
