"""Errors of group coordinators, with Kafka's error codes."""

from ottla.cluster.coordination.errors import CoordinatorError
from ottla.errors import ErrorCode


class InvalidGroupIdError(CoordinatorError):
    """The group has no name."""

    code = ErrorCode.INVALID_GROUP_ID


class InvalidSessionTimeoutError(CoordinatorError):
    """The session timeout is outside the broker's limits."""

    code = ErrorCode.INVALID_SESSION_TIMEOUT


class InconsistentGroupProtocolError(CoordinatorError):
    """The member shares no protocol with the others."""

    code = ErrorCode.INCONSISTENT_GROUP_PROTOCOL


class UnknownMemberIdError(CoordinatorError):
    """The group does not know this member, or no longer does."""

    code = ErrorCode.UNKNOWN_MEMBER_ID


class IllegalGenerationError(CoordinatorError):
    """The member belongs to an older generation."""

    code = ErrorCode.ILLEGAL_GENERATION


class RebalanceInProgressError(CoordinatorError):
    """The member must rejoin."""

    code = ErrorCode.REBALANCE_IN_PROGRESS


class MemberIdRequiredError(CoordinatorError):
    """A new member receives its id first and must join with it (KIP-394)."""

    code = ErrorCode.MEMBER_ID_REQUIRED


class FencedInstanceIdError(CoordinatorError):
    """Another process has replaced this static member (KIP-345)."""

    code = ErrorCode.FENCED_INSTANCE_ID


class GroupMaxSizeReachedError(CoordinatorError):
    """The group has reached `group.max.size`."""

    code = ErrorCode.GROUP_MAX_SIZE_REACHED


class NonEmptyGroupError(CoordinatorError):
    """A group with members cannot be deleted."""

    code = ErrorCode.NON_EMPTY_GROUP


class GroupIdNotFoundError(CoordinatorError):
    """The group does not exist."""

    code = ErrorCode.GROUP_ID_NOT_FOUND


class GroupSubscribedToTopicError(CoordinatorError):
    """Offsets of a topic that the group reads cannot be deleted."""

    code = ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC


class OffsetMetadataTooLargeError(CoordinatorError):
    """The metadata of a committed offset is too long."""

    code = ErrorCode.OFFSET_METADATA_TOO_LARGE


class FencedMemberEpochError(CoordinatorError):
    """The member's epoch is wrong: it must release all partitions and rejoin (KIP-848)."""

    code = ErrorCode.FENCED_MEMBER_EPOCH


class StaleMemberEpochError(CoordinatorError):
    """Offsets were fetched or committed with an epoch that the member does not have (KIP-848)."""

    code = ErrorCode.STALE_MEMBER_EPOCH


class UnreleasedInstanceIdError(CoordinatorError):
    """Another process is this static member and has not left (KIP-848)."""

    code = ErrorCode.UNRELEASED_INSTANCE_ID


class UnsupportedAssignorError(CoordinatorError):
    """This broker does not support the assignor."""

    code = ErrorCode.UNSUPPORTED_ASSIGNOR


class InvalidRegularExpressionError(CoordinatorError):
    """The subscription is not a valid regular expression."""

    code = ErrorCode.INVALID_REGULAR_EXPRESSION


class InvalidGroupRequestError(CoordinatorError):
    """The fields of a request are inconsistent."""

    code = ErrorCode.INVALID_REQUEST


class UnstableOffsetCommitError(CoordinatorError):
    """An open transaction may still change a committed offset."""

    code = ErrorCode.UNSTABLE_OFFSET_COMMIT
    retriable = True
