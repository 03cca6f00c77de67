"""The controller's errors have fixed codes (I9): with a wrong one, clients retry permanent errors or give up early."""

from ottla.errors import ErrorCode
from ottla.kraft.metadata import errors

RETRIABLE = {
    "UnknownTopicIdError",
    "NotControllerError",
    "DuplicateBrokerRegistrationError",
    "FencedLeaderEpochError",
    "IneligibleReplicaError",
    "EligibleLeadersNotAvailableError",
}


def test_every_error_has_its_own_code() -> None:
    kinds = [kind for kind in errors.MetadataError.__subclasses__() if kind is not errors.UnreadableMetadataError]
    assert len({kind.code for kind in kinds}) == len(kinds)
    assert all(kind.code is not ErrorCode.UNKNOWN_SERVER_ERROR for kind in kinds)
    assert {kind.__name__ for kind in kinds if kind.retriable} == RETRIABLE
