"""Decides whether another replica's batches may replace damaged ones. Pure.

Two logs that have the same leader epoch at an offset have the same records up to there, apart from compaction. Replicas
compact independently, so a mix of their batches could have a record without the tombstone or the marker that ends it.
So two logs are mixed only if each is compacted up to the other's purged offset; otherwise the follower copies the whole
log. A copy must be committed only if damage hides the epoch, because a follower's high watermark stands still while its
damaged leader refuses it.
"""

from collections.abc import Iterable, Sequence
from enum import Enum
from typing import NamedTuple

from msgspec import Struct

from ottla.records.batch import BatchHeader, iter_headers
from ottla.storage.leader_epochs import UNDEFINED_EPOCH, LeaderEpochs


class BatchCrc(NamedTuple):
    """Identifies the content of a batch."""

    crc: int
    is_compacted: bool
    """Compaction has changed the batch, so another replica may rightly have a different one."""

    def contradicts(self, other: BatchCrc) -> bool:
        """Return whether one of two batches with the same offset and leader epoch must be wrong."""
        return self.crc != other.crc and not self.is_compacted and not other.is_compacted


BatchCrcs = dict[tuple[int, int], BatchCrc]
"""The CRCs of batches, by base offset and leader epoch."""


class ReplicaState(Struct, frozen=True, kw_only=True):
    """What a replica says about its log."""

    start_offset: int
    end_offset: int
    high_watermark: int
    epochs: Sequence[tuple[int, int]]
    """Each leader epoch with its first offset."""
    purged_offset: int = 0
    """Tombstones and transaction markers before it may have been removed. A log that is compacted up to here has
    applied them.
    """
    compacted_offset: int = 0
    """The records before it have removed the older ones of their keys."""
    is_damaged: bool = False
    may_lack_epochs: bool = False
    """`epochs` is from a start that has skipped damaged batches."""
    has_old_log: bool = False
    """It is being copied again, and its previous log is set aside."""
    is_old_log: bool = False
    """This is such a previous log."""
    superseding_offset: int = 0
    """The end of the records for which compaction may have removed older ones, also in a log that it has copied."""


class ReplicaCopy(Struct, frozen=True):
    """A replica's answer for the offsets from the requested one up to `next_offset`."""

    state: ReplicaState
    next_offset: int
    """The requested offset if it cannot say anything about it now."""
    batches: bytes = b""
    """All that it has there; none if compaction has removed them."""
    is_damaged: bool = False
    """These offsets are in one of its damaged ranges, so any batches are distrusted."""
    unconfirmed: tuple[int, int] | None = None
    """The batches may be another topic's, unless a second log has the same batches between these two offsets."""
    crcs: BatchCrcs = {}
    """Takes the place of `batches` if only these were requested."""

    def contradicts(self, place: tuple[int, int], own: BatchCrc) -> bool:
        """Return whether `crcs` has a different batch at this offset and leader epoch, and compaction is no reason."""
        return place in self.crcs and self.crcs[place].contradicts(own)

    def confirms(self, place: tuple[int, int], own: BatchCrc) -> bool:
        """Return whether `crcs` has the same batch."""
        return place in self.crcs and self.crcs[place].crc == own.crc


class Verdict(Enum):
    """Whether a copy can be used. The values complete a sentence about its node."""

    USABLE = "has an intact copy"
    ABSENT = "does not have these records"
    DAMAGED = "is damaged there, too"
    SILENT = "does not answer"
    NOT_YET = "cannot send these records yet"
    INCOMPATIBLE = "has these records, but they cannot be mixed with the damaged log"
    UNUSABLE = "has these records, but they cannot be mixed with the damaged log, and the rest of its log is incomplete"

    @property
    def rules_out_copy(self) -> bool:
        """Whether the node certainly has no intact copy."""
        return self in (Verdict.ABSENT, Verdict.DAMAGED)


def is_final(obstacles: Iterable[Verdict]) -> bool:
    """Return whether no later attempt can get a copy from the logs that may have one."""
    return all(verdict is Verdict.UNUSABLE for verdict in obstacles)


def judge(own: ReplicaState, offsets: range, copy: ReplicaCopy | None) -> Verdict:
    """Judge the answer to a request for `offsets`, which are the rest of a damaged range; None if there was none.

    A usable copy may still be `unconfirmed`.
    """
    if copy is None:
        return Verdict.SILENT
    source = copy.state
    if copy.is_damaged and not copy.batches:
        return Verdict.DAMAGED
    if not source.start_offset <= offsets.start < source.end_offset:
        return Verdict.ABSENT
    if not offsets.start < copy.next_offset <= offsets.stop:
        return Verdict.NOT_YET
    verdict = _compare_histories(own, offsets.stop, copy)
    if verdict is Verdict.USABLE and not _is_compacted_alike(own, source, offsets.start):
        verdict = Verdict.INCOMPATIBLE
    if verdict in (Verdict.USABLE, Verdict.ABSENT):
        return verdict
    if copy.is_damaged:
        return Verdict.DAMAGED
    # An intact replica can take over as the leader, and the damaged one then copies its whole log.
    return Verdict.UNUSABLE if source.is_damaged or source.is_old_log else verdict


def _compare_histories(own: ReplicaState, intact_offset: int, copy: ReplicaCopy) -> Verdict:
    """Compare the leader epochs at the copy's last offset, or after the damage.

    Equal epochs prove that the records are the same, committed or not. The high watermark of a follower could not be
    awaited: it stands still while its leader is damaged.
    """
    source, last_offset = copy.state, copy.next_offset - 1
    own_epochs, source_epochs = LeaderEpochs(own.epochs), LeaderEpochs(source.epochs)
    lowest, highest = own_epochs.epoch_at(last_offset), own_epochs.epoch_at(intact_offset)
    if highest == UNDEFINED_EPOCH:
        return Verdict.INCOMPATIBLE
    # The source's epochs may lack those of its distrusted batches.
    epochs = [header.partition_leader_epoch for _, header in iter_headers(copy.batches)]
    epoch = max([source_epochs.epoch_at(last_offset), *epochs])
    both_continue = intact_offset < min(own.end_offset, source.end_offset)
    if both_continue and epoch <= highest == source_epochs.epoch_at(intact_offset):
        return Verdict.USABLE
    # Any epoch between those of the intact batches may have begun within the damage.
    if not lowest <= epoch <= (highest if own.may_lack_epochs else lowest):
        return Verdict.ABSENT
    is_certain = not own.may_lack_epochs or (lowest == highest and intact_offset < own.end_offset)
    return Verdict.USABLE if is_certain or last_offset < source.high_watermark else Verdict.NOT_YET


def _is_compacted_alike(own: ReplicaState, source: ReplicaState, offset: int) -> bool:
    """Return whether each log has applied the tombstones and markers that the other has removed from `offset` on."""
    pairs = (own, source), (source, own)
    return all(purging.purged_offset <= max(offset, other.compacted_offset) for purging, other in pairs)


def have_same_batches(first: bytes, second: bytes) -> bool | None:
    """Return whether two logs' batches are equal at their common offsets; None if there is nothing to compare."""
    first_crcs, second_crcs = _comparable_crcs(first), _comparable_crcs(second)
    common = first_crcs.keys() & second_crcs.keys()
    return all(first_crcs[key] == second_crcs[key] for key in common) if common else None


def crcs_of(headers: Iterable[BatchHeader], compacted_end: float) -> BatchCrcs:
    """Return the CRCs of the batches that have records. Compaction has changed none from `compacted_end` on."""
    return {
        (header.base_offset, header.partition_leader_epoch): BatchCrc(
            header.crc,
            header.base_offset < compacted_end
            and (header.records_count <= header.last_offset_delta or header.has_delete_horizon),
        )
        for header in headers
        if header.records_count
    }


def _comparable_crcs(batches: bytes) -> dict[tuple[int, int], int]:
    """Return the CRCs by base offset and number of records, which compaction may have lowered in either log.

    Batches without data are alike in all topics, and each replica chooses its own delete horizons.
    """
    return {
        (header.base_offset, header.records_count): header.crc
        for _, header in iter_headers(batches)
        if header.records_count and not header.is_control and not header.has_delete_horizon
    }
