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
    may_lack_epochs: bool = False
    """`epochs` is from a start that has skipped damaged batches."""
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
    source = copy.state
    if not source.start_offset <= offsets.start < source.end_offset:
        return Verdict.INCOMPATIBLE if source.has_old_log else Verdict.ABSENT
    if copy.is_damaged:
        return Verdict.DAMAGED
    if not offsets.start < copy.next_offset <= min(offsets.stop, source.high_watermark):
        return Verdict.NOT_YET
    is_same = _has_same_history(own, source, copy.next_offset - 1, offsets.stop)
    if is_same is False:
        return Verdict.ABSENT
    return Verdict.USABLE if is_same and _is_compacted_alike(own, source, offsets.start) else Verdict.INCOMPATIBLE


def _has_same_history(own: ReplicaState, source: ReplicaState, last_offset: int, intact_offset: int) -> bool | None:
    """Compare the leader epochs at the copy's last offset, or after the damage. Returns None if they are unknown."""
    own_epochs, source_epochs = LeaderEpochs(own.epochs), LeaderEpochs(source.epochs)
    lowest, highest = own_epochs.epoch_at(last_offset), own_epochs.epoch_at(intact_offset)
    if highest == UNDEFINED_EPOCH:
        return None
    if intact_offset < min(own.end_offset, source.end_offset) and highest == source_epochs.epoch_at(intact_offset):
        return True
    # Any epoch between those of the intact batches may have begun within the damage.
    return lowest <= source_epochs.epoch_at(last_offset) <= (highest if own.may_lack_epochs else lowest)


def _is_compacted_alike(own: ReplicaState, source: ReplicaState, offset: int) -> bool:
    """Return whether no record of either log can have lost its tombstone or its marker in the other."""
    purged_offset = max(own.purged_offset, source.purged_offset)
    if offset >= purged_offset:
        return True
    # A marker goes when later records have replaced those of its transaction. The other log may not have got that far.
    has_transactions = own.has_transactions or source.has_transactions
    return not has_transactions and min(own.compacted_offset, source.compacted_offset) >= purged_offset
