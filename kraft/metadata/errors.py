"""Errors of the controller. Each has Kafka's code; the message names the object, the value and the remedy.

`Refusal` is an error as a struct, for replies to bulk requests and for transport between nodes.
"""

from msgspec import Struct

from ottla.errors import ErrorCode, OttlaError


class MetadataError(OttlaError):
    """The base class of the controller's errors; raised itself for codes without a class in this release."""


class Refusal(Struct, frozen=True):
    """An error in a reply."""

    code: int
    message: str
    retriable: bool = False
    metadata: tuple[tuple[str, str], ...] = ()

    @classmethod
    def of(cls, error: OttlaError) -> Refusal:
        """Convert an exception."""
        return cls(int(error.code), str(error), error.retriable, error.metadata)

    def to_error(self) -> OttlaError:
        """Convert to an exception; an unknown code becomes a MetadataError with that code."""
        kind = _BY_CODE.get(self.code)
        error = (kind or MetadataError)(self.message)
        error.metadata = self.metadata
        if kind is None:
            if self.code in ErrorCode._value2member_map_:
                error.code = ErrorCode(self.code)
            error.retriable = self.retriable
        return error


class TopicExistsError(MetadataError):
    """A topic with this name exists already."""

    code = ErrorCode.TOPIC_ALREADY_EXISTS


class UnknownTopicError(MetadataError):
    """There is no topic with this name, or it has no such partition."""

    code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


class UnknownTopicIdError(MetadataError):
    """No topic has this id: it was deleted, or this controller does not know it yet."""

    code = ErrorCode.UNKNOWN_TOPIC_ID
    retriable = True


class InvalidTopicNameError(MetadataError):
    """The name breaks Kafka's rules for topic names, or collides with another topic's."""

    code = ErrorCode.INVALID_TOPIC_EXCEPTION


class InvalidPartitionsError(MetadataError):
    """The number of partitions is invalid."""

    code = ErrorCode.INVALID_PARTITIONS


class InvalidReplicationFactorError(MetadataError):
    """The replication factor exceeds the number of brokers, or is less than one."""

    code = ErrorCode.INVALID_REPLICATION_FACTOR


class InvalidReplicaAssignmentError(MetadataError):
    """A manual assignment names unknown or repeated brokers, or has the wrong length."""

    code = ErrorCode.INVALID_REPLICA_ASSIGNMENT


class InvalidConfigError(MetadataError):
    """A configuration key is unknown, or its value is out of range."""

    code = ErrorCode.INVALID_CONFIG


class InvalidRequestError(MetadataError):
    """The request is invalid, whatever the state of the cluster."""

    code = ErrorCode.INVALID_REQUEST


class PolicyViolationError(MetadataError):
    """The request exceeds the controller's size limit."""

    code = ErrorCode.POLICY_VIOLATION


class NotControllerError(MetadataError):
    """This node is not the active controller, or its metadata is older than the caller's."""

    code = ErrorCode.NOT_CONTROLLER
    retriable = True


class StaleBrokerEpochError(MetadataError):
    """A later incarnation of the same node has replaced the caller."""

    code = ErrorCode.STALE_BROKER_EPOCH


class BrokerNotRegisteredError(MetadataError):
    """No broker is registered with this node id."""

    code = ErrorCode.BROKER_ID_NOT_REGISTERED


class DuplicateBrokerRegistrationError(MetadataError):
    """Another incarnation of the same node id is alive. This is retriable: it may be dead but not fenced yet."""

    code = ErrorCode.DUPLICATE_BROKER_REGISTRATION
    retriable = True


class InconsistentClusterIdError(MetadataError):
    """The caller belongs to another cluster."""

    code = ErrorCode.INCONSISTENT_CLUSTER_ID


class FencedLeaderEpochError(MetadataError):
    """The caller was leader in an older leader epoch than the present one."""

    code = ErrorCode.FENCED_LEADER_EPOCH
    retriable = True


class InvalidUpdateVersionError(MetadataError):
    """The caller's state of the partition is older than the controller's; it will receive the newer one."""

    code = ErrorCode.INVALID_UPDATE_VERSION


class IneligibleReplicaError(MetadataError):
    """A proposed ISR member is fenced, shutting down, or not the incarnation that the leader saw (KIP-841, KIP-903)."""

    code = ErrorCode.INELIGIBLE_REPLICA
    retriable = True


class NewLeaderElectedError(MetadataError):
    """The ISR change has completed a reassignment that moved the leadership away from the caller."""

    code = ErrorCode.NEW_LEADER_ELECTED


class ElectionNotNeededError(MetadataError):
    """The partition already has the requested leader."""

    code = ErrorCode.ELECTION_NOT_NEEDED


class PreferredLeaderNotAvailableError(MetadataError):
    """The first replica of the assignment is not in sync or not alive."""

    code = ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE


class EligibleLeadersNotAvailableError(MetadataError):
    """An unclean election is not possible now: no replica is alive, or the logs could not be compared."""

    code = ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE
    retriable = True


class NoReassignmentInProgressError(MetadataError):
    """There is no reassignment to cancel."""

    code = ErrorCode.NO_REASSIGNMENT_IN_PROGRESS


class UnsupportedMetadataLevelError(MetadataError):
    """A broker does not support the cluster's metadata level."""

    code = ErrorCode.UNSUPPORTED_VERSION


class FeatureUpdateFailedError(MetadataError):
    """The metadata level cannot be changed to the requested level."""

    code = ErrorCode.FEATURE_UPDATE_FAILED


class ResourceNotFoundError(MetadataError):
    """Something that the request names does not exist, such as a SCRAM credential of a user."""

    code = ErrorCode.RESOURCE_NOT_FOUND


class DuplicateResourceError(MetadataError):
    """A request names the same user or credential twice."""

    code = ErrorCode.DUPLICATE_RESOURCE


class UnacceptableCredentialError(MetadataError):
    """The user name, the salt or the number of iterations of a SCRAM credential is invalid."""

    code = ErrorCode.UNACCEPTABLE_CREDENTIAL


class UnreadableMetadataError(MetadataError):
    """This release cannot read a part of the metadata log or of a snapshot. Nothing is skipped or deleted."""

    code = ErrorCode.UNSUPPORTED_VERSION


_BY_CODE: dict[int, type[MetadataError]] = {
    int(kind.code): kind for kind in MetadataError.__subclasses__() if kind is not UnreadableMetadataError
}
