"""The errors of the console's HTTP layer, and the status and body of every error."""

import msgspec

from ottla.cluster.listeners.grpc.errors import status_code
from ottla.cluster.listeners.http.connect_errors import HTTP_STATUS
from ottla.errors import ErrorCode, OttlaError


class ConsoleDeniedError(OttlaError):
    """The console refuses the request, whatever the caller's ACLs say."""

    code = ErrorCode.CLUSTER_AUTHORIZATION_FAILED


class NoSuchOperationError(OttlaError):
    """The API has no operation for the method and the path."""

    code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


class TooManyRequestsError(OttlaError):
    """The node serves as many requests or streams of the console as it may."""

    code = ErrorCode.THROTTLING_QUOTA_EXCEEDED
    retriable = True


class ApiErrorBody(msgspec.Struct, frozen=True):
    """The response to a request that has failed. error: names the problem and its solution."""

    error: str


class ApiFailure(msgspec.Struct, frozen=True):
    """An error and its HTTP status."""

    error: str
    status: int

    @classmethod
    def of_error(cls, error: OttlaError) -> ApiFailure:
        """Return the failure for an error of an operation."""
        return cls(str(error), HTTP_STATUS[status_code(error)])
