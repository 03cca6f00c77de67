"""Decides whether another replica's batches may replace damaged ones. Pure.

Two logs that have the same leader epoch at an offset have the same records up to there, apart from compaction. Replicas
compact independently, so a mix of their batches could have a record without the tombstone or the marker that ends it.
"""

from collections.abc import Sequence
from enum import Enum

from msgspec import Struct

from ottla.storage.leader_epochs import UNDEFINED_EPOCH, LeaderEpochs


class ReplicaState(Struct, frozen=True, kw_only=True):
    """What a replica says about its log."""

    start_offset: int
    end_offset: int
    high_watermark: int
    epochs: Sequence[tuple[int, int]]
    """Each leader epoch with its first offset."""
    purged_offset: int = 0
    """Tombstones and transaction markers before it may have been removed."""
    compacted_offset: int = 0
    """The records before it have removed the older ones of their keys."""
    has_transactions: bool = False
    is_damaged: bool = False
    has_old_log: bool = False
    """It is being copied again, and its previous log is set aside."""


class ReplicaCopy(Struct, frozen=True):
    """A replica's answer for the offsets from the requested one up to `next_offset`."""

    state: ReplicaState
    next_offset: int
    """The requested offset if it cannot say anything about it now."""
    batches: bytes = b""
    """All that it has there; none if compaction has removed them."""
    is_damaged: bool = False
    """It cannot read these offsets either."""


class Verdict(Enum):
    """Whether a copy can be used. The values complete a sentence about its node."""

    USABLE = "has an intact copy"
    ABSENT = "does not have these records"
    DAMAGED = "is damaged there, too"
    SILENT = "does not answer"
    NOT_YET = "cannot send these records yet"
    INCOMPATIBLE = "has these records, but they cannot be mixed with the damaged log"

    @property
    def rules_out_copy(self) -> bool:
        """Whether the node certainly has no intact copy."""
        return self in (Verdict.ABSENT, Verdict.DAMAGED)


def judge(own: ReplicaState, offsets: range, copy: ReplicaCopy | None) -> Verdict:
    """Judge the answer to a request for `offsets`, which are the rest of a damaged range; None if there was none."""
    if copy is None:
        return Verdict.SILENT
    other = copy.state
    if not other.start_offset <= offsets.start < other.end_offset:
        return Verdict.INCOMPATIBLE if other.has_old_log else Verdict.ABSENT
    if copy.is_damaged:
        return Verdict.DAMAGED
    if not offsets.start < copy.next_offset <= min(offsets.stop, other.high_watermark):
        return Verdict.NOT_YET
    own_epochs, other_epochs = LeaderEpochs(own.epochs), LeaderEpochs(other.epochs)
    # Damage may hide where an epoch begins, but not the epoch of the intact batch after it.
    anchors = [
        offset
        for offset in (copy.next_offset - 1, offsets.stop)
        if offset < min(own.end_offset, other.end_offset) and own_epochs.epoch_at(offset) != UNDEFINED_EPOCH
    ]
    if not anchors:
        return Verdict.INCOMPATIBLE
    if all(own_epochs.epoch_at(offset) != other_epochs.epoch_at(offset) for offset in anchors):
        return Verdict.ABSENT
    return Verdict.USABLE if _is_compacted_alike(own, other, offsets.start) else Verdict.INCOMPATIBLE


def _is_compacted_alike(own: ReplicaState, other: ReplicaState, offset: int) -> bool:
    """Return whether no record of either log can have lost its tombstone or its marker in the other."""
    purged_offset = max(own.purged_offset, other.purged_offset)
    if offset >= purged_offset:
        return True
    # A marker goes when later records have replaced those of its transaction. The other log may not have got that far.
    has_transactions = own.has_transactions or other.has_transactions
    return not has_transactions and min(own.compacted_offset, other.compacted_offset) >= purged_offset
