"""Errors of share-partitions and share sessions, with Kafka's error codes."""

from ottla.errors import ErrorCode, OttlaError


class InvalidRecordStateError(OttlaError):
    """A member acknowledges a record that it has not locked, or no longer has."""

    code = ErrorCode.INVALID_RECORD_STATE


class InvalidShareRequestError(OttlaError):
    """The fields of a ShareFetch or ShareAcknowledge are inconsistent."""

    code = ErrorCode.INVALID_REQUEST


class UnknownSharePartitionError(OttlaError):
    """The share group has not been assigned this partition."""

    code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


class FencedStateEpochError(OttlaError):
    """The stored state has changed since the writer read it."""

    code = ErrorCode.FENCED_STATE_EPOCH


class TooManySharePartitionsError(OttlaError):
    """A share coordinator has no room for another share-partition of a principal."""

    code = ErrorCode.GROUP_MAX_SIZE_REACHED


class ShareSessionNotFoundError(OttlaError):
    """The member has no share session on this broker."""

    code = ErrorCode.SHARE_SESSION_NOT_FOUND


class InvalidShareSessionEpochError(OttlaError):
    """The request is not the next one of its share session."""

    code = ErrorCode.INVALID_SHARE_SESSION_EPOCH


class ShareSessionLimitReachedError(OttlaError):
    """The broker has no room for another share session, or for more partitions in one."""

    code = ErrorCode.SHARE_SESSION_LIMIT_REACHED
