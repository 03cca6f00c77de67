"""What the versions of transactional requests mean, and which error codes their clients know."""

from ottla.cluster.services.fetch import Isolation
from ottla.errors import ErrorCode
from ottla.wire.api_keys import ApiKey
from ottla.wire.errors import WireError
from ottla.wire.schema import NEVER

BUMPS_EPOCH_FROM = 5
"""From this version on, EndTxn gives the producer a new epoch (KIP-890)."""
ADDS_PARTITIONS_FROM = {ApiKey.PRODUCE: 12, ApiKey.TXN_OFFSET_COMMIT: 5}
"""From these versions on, a request adds its partitions to the transaction (KIP-890)."""

_FENCED, _ABORTABLE = ErrorCode.PRODUCER_FENCED, ErrorCode.TRANSACTION_ABORTABLE
_REPLACEMENTS = {
    # (API, code): the first version that knows the code, and the code for earlier ones.
    (ApiKey.INIT_PRODUCER_ID, _FENCED): (4, ErrorCode.INVALID_PRODUCER_EPOCH),
    (ApiKey.ADD_PARTITIONS_TO_TXN, _FENCED): (2, ErrorCode.INVALID_PRODUCER_EPOCH),
    (ApiKey.ADD_OFFSETS_TO_TXN, _FENCED): (2, ErrorCode.INVALID_PRODUCER_EPOCH),
    (ApiKey.END_TXN, _FENCED): (2, ErrorCode.INVALID_PRODUCER_EPOCH),
    (ApiKey.ADD_PARTITIONS_TO_TXN, _ABORTABLE): (NEVER, ErrorCode.INVALID_TXN_STATE),
    (ApiKey.ADD_OFFSETS_TO_TXN, _ABORTABLE): (4, ErrorCode.INVALID_TXN_STATE),
    (ApiKey.PRODUCE, _ABORTABLE): (11, ErrorCode.INVALID_TXN_STATE),
    (ApiKey.PRODUCE, ErrorCode.CONCURRENT_TRANSACTIONS): (12, ErrorCode.NOT_ENOUGH_REPLICAS),
    (ApiKey.PRODUCE, ErrorCode.COORDINATOR_NOT_AVAILABLE): (NEVER, ErrorCode.NOT_ENOUGH_REPLICAS),
    (ApiKey.TXN_OFFSET_COMMIT, _ABORTABLE): (4, ErrorCode.INVALID_TXN_STATE),
    (ApiKey.TXN_OFFSET_COMMIT, ErrorCode.CONCURRENT_TRANSACTIONS): (5, ErrorCode.COORDINATOR_NOT_AVAILABLE),
    (ApiKey.TXN_OFFSET_COMMIT, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS): (2, ErrorCode.COORDINATOR_NOT_AVAILABLE),
    (ApiKey.TXN_OFFSET_COMMIT, ErrorCode.GROUP_ID_NOT_FOUND): (NEVER, ErrorCode.ILLEGAL_GENERATION),
    (ApiKey.TXN_OFFSET_COMMIT, ErrorCode.STALE_MEMBER_EPOCH): (NEVER, ErrorCode.ILLEGAL_GENERATION),
}


def known_code(code: ErrorCode, api_key: ApiKey, version: int) -> ErrorCode:
    """Return the code with which a client of this version handles an error correctly."""
    known_from, replacement = _REPLACEMENTS.get((api_key, code), (0, code))
    return code if version >= known_from else replacement


def isolation_of(level: int) -> Isolation:
    """Return the isolation of a Fetch or ListOffsets. Raises WireError."""
    if level not in (0, 1):
        raise WireError(f"isolation level {level}: use 0 (read_uncommitted) or 1 (read_committed)")
    return Isolation.READ_STABLE if level else Isolation.READ_UNCOMMITTED
