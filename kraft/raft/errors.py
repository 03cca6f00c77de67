"""Errors of the consensus core."""

from ottla.errors import ErrorCode, OttlaError


class NotLeaderError(OttlaError):
    """Only the leader can do this. `leader_id` is the leader that this node knows, or None."""

    code = ErrorCode.NOT_CONTROLLER
    retriable = True

    def __init__(self, message: str, leader_id: int | None = None, term: int = 0) -> None:
        super().__init__(message)
        self.leader_id = leader_id
        self.term = term


class ProposalRefusedError(OttlaError):
    """The leader accepts no proposals at the moment: it transfers leadership, or too much is uncommitted."""

    code = ErrorCode.REQUEST_TIMED_OUT
    retriable = True


class ProposalTooLargeError(OttlaError):
    """A command, or commands proposed together, exceeds the size limit."""

    code = ErrorCode.RECORD_LIST_TOO_LARGE


class MembershipChangeError(OttlaError):
    """An invalid membership change: an unknown member, a duplicate, or the removal of the last voter."""

    code = ErrorCode.INVALID_REQUEST


class DuplicateVoterError(MembershipChangeError):
    """The node is a voter already (KIP-853). A client that repeats its request learns that it has succeeded."""

    code = ErrorCode.DUPLICATE_VOTER


class MembershipBusyError(OttlaError):
    """A membership change that must wait: another one is in progress, or the learner has not caught up."""

    code = ErrorCode.REASSIGNMENT_IN_PROGRESS
    retriable = True
