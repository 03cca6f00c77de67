"""What the metadata says about the records of a partition in object stores (docs/design/storage.md#object-storage)."""

from collections.abc import Iterable
from enum import IntEnum

from msgspec import Struct
from msgspec.structs import replace

from ottla.kraft.metadata.topic_roles import rules_of


class ManifestEntry(Struct, frozen=True, array_like=True):
    """The offsets [base_offset, end_offset) of a chain of objects."""

    name: str
    base_offset: int
    end_offset: int
    start_byte: int
    """Like `end_byte`, it is counted over the batches of the whole chain."""
    end_byte: int
    max_timestamp: int
    append_ms: int
    """No record was appended later."""
    records_end: int
    """Only markers and aborted records follow this offset."""
    level: int = 0
    """0 for a chunk, the unit of a download. Otherwise the manifest of the object `name` has the details."""
    position: int = 0
    """Where a chunk begins after its object's manifest. `stored_bytes` and `crc` also describe a chunk."""
    stored_bytes: int = 0
    crc: int = 0

    @property
    def offsets(self) -> range:
        """The offsets that it covers, including those that its chain no longer uses."""
        return range(self.base_offset, self.end_offset)


class ObjectChain(Struct, frozen=True, array_like=True):
    """Consecutive objects in one folder of a store. A partition uses their offsets [start_offset, end_offset)."""

    url: str
    """Empty if the chain has no objects, because an operator has accepted the loss of its offsets."""
    folder: str
    start_offset: int
    end_offset: int
    first: ManifestEntry
    """No earlier chunk is needed any more."""
    root: ManifestEntry
    """Covers all objects of the chain."""
    created_ms: int = 0

    @classmethod
    def without_records(cls, offsets: range) -> ObjectChain:
        """Return the chain that stands for an accepted loss."""
        entry = entry_without_object(offsets)
        return cls("", "", offsets.start, offsets.stop, entry, entry)

    @property
    def offsets(self) -> range:
        """The offsets that are in use."""
        return range(self.start_offset, self.end_offset)

    @property
    def is_whole(self) -> bool:
        """Whether all chunks from `first` on are in use. Otherwise `size_bytes` is an estimate."""
        return self.start_offset < self.first.end_offset and self.end_offset == self.root.end_offset

    @property
    def size_bytes(self) -> int:
        """The size of the batches."""
        size_bytes, stored = self.root.end_byte - self.first.start_byte, self.root.end_offset - self.first.base_offset
        return size_bytes if self.is_whole else size_bytes * min(len(self.offsets), stored) // stored


class LossState(IntEnum):
    """What is known about offsets that could not be read from a store."""

    SUSPECTED = 0
    """The leader has not checked them yet."""
    REPAIRABLE = 1
    """The leader uploads them again."""
    CONFIRMED = 2
    """No disk has them. The loss stays until the objects are back, or until an operator accepts it."""


class Loss(Struct, frozen=True, array_like=True):
    """The objects with the offsets [start_offset, end_offset) are missing or damaged."""

    start_offset: int
    end_offset: int
    reason: str = ""
    """Names the first of these objects."""
    state: LossState = LossState.SUSPECTED

    @property
    def offsets(self) -> range:
        """The offsets that are affected."""
        return range(self.start_offset, self.end_offset)


class RemoteState(IntEnum):
    """What a partition must do before it serves clients."""

    SERVING = 0
    DOWNLOADING = 1
    """It was restored, and its leader appends the records to its log."""
    SEARCHING = 2
    """Metadata was lost, and its leader looks in the store for uploads that were committed since."""


class RemoteLog(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The offsets [start_offset, end_offset) of a partition, in adjacent chains. Times are those of the wall clock."""

    start_offset: int = 0
    """It only rises."""
    chains: tuple[ObjectChain, ...] = ()
    state: RemoteState = RemoteState.SERVING
    version: int = 0
    """Grows when a leader replaces this, or an operator accepts a loss."""
    leader_epoch: int = 0
    """The epoch of the last leader that has made its log and the chains agree."""
    epochs: tuple[tuple[int, int], ...] = ()
    """The latest leader epochs of the uploaded part of the log, each with its first offset."""
    freed_offset: int = 0
    """The records before it may be on no disk."""
    gaps: tuple[tuple[int, int], ...] = ()
    """Start and end of the offsets that a leader lacked at an unclean election. The logs have empty batches there."""
    losses: tuple[Loss, ...] = ()
    torn_offsets: tuple[int, ...] = ()
    """The first offsets of the transactions whose outcomes both the logs and the store have lost."""
    compacted_offset: int = 0
    """The log was compacted up to here before it was uploaded."""
    restored_ms: int = 0
    restored_sequence: int = 0
    """The number of the restore point that it was restored from, or of one directly before that."""
    clock_lag_ms: int = 0
    """The append times in the objects may be this much too early, because a clock was set at `clock_set_ms`."""
    clock_set_ms: int = 0
    scrubbed_ms: int = 0
    """When the last scrub of the objects ended."""
    scrub_offset: int | None = None
    """Where a running scrub continues."""

    @property
    def end_offset(self) -> int:
        """Where the next upload begins."""
        return self.chains[-1].end_offset if self.chains else self.start_offset

    @property
    def offsets(self) -> range:
        """The offsets that are uploaded and not deleted."""
        return range(self.start_offset, self.end_offset)

    @property
    def size_bytes(self) -> int:
        """The size of the batches, including deleted ones that the leader has not subtracted yet."""
        return sum(chain.size_bytes for chain in self.chains)

    @property
    def last_epoch(self) -> int:
        """The leader epoch of the last record, or -1."""
        return self.epochs[-1][0] if self.epochs else -1

    @property
    def is_downloading(self) -> bool:
        """Whether its state is DOWNLOADING."""
        return self.state is RemoteState.DOWNLOADING

    @property
    def has_only_copy(self) -> bool:
        """Whether its objects have records that no disk has or will get."""
        if self.is_downloading or (self.freed_offset <= self.start_offset and not self.gaps):
            return False
        parts = self.only_remote(self.freed_offset)
        return any(chain.url and overlap(chain.offsets, part) for chain in self.chains for part in parts)

    def only_remote(self, local_start_offset: int) -> list[range]:
        """Return the offsets that a log with this start lacks, in order."""
        return without(self.offsets, self.also_local(local_start_offset))

    def also_local(self, local_start_offset: int) -> list[range]:
        """Return the uploaded offsets that a log with this start has, in order."""
        offsets = range(max(self.start_offset, local_start_offset), self.end_offset)
        return [] if self.is_downloading else self.without_gaps(offsets)

    def without_gaps(self, offsets: range) -> list[range]:
        """Return the parts of these offsets that are in no gap, in order."""
        return without(offsets, (range(*gap) for gap in self.gaps))

    def is_in_gap(self, offset: int) -> bool:
        """Return whether the logs have an empty batch instead of a record that is not deleted."""
        return offset >= self.start_offset and any(start <= offset < end for start, end in self.gaps)

    def has_outcome(self, first_offset: int) -> bool:
        """Return whether the objects say how the transaction that begins at an offset has ended."""
        return bool(self.chains) and first_offset < self.end_offset and first_offset not in self.torn_offsets

    def local_end(self, offset: int, end_offset: int) -> int:
        """Return where a local read from `offset` must end: at the next gap, or at `end_offset`."""
        return min([end_offset, *(max(start, offset) for start, end in self.gaps if offset < end)])

    def chain_before(self, offset: int) -> ObjectChain | None:
        """Return the chain that ends at an offset."""
        return next((chain for chain in self.chains if chain.end_offset == offset), None)

    def before(self, offset: int) -> RemoteLog:
        """Return the log without the offsets from this one on."""
        chains = (_part(chain, chain.start_offset, offset) for chain in self.chains)
        return replace(self, chains=tuple(chain for chain in chains if chain.offsets))

    def with_chain(self, new: ObjectChain) -> RemoteLog:
        """Return the log in which a chain has taken over its offsets."""
        assert not self.chains or new.start_offset <= self.end_offset, "chains are adjacent (KAFKA-16511)"
        before = [_part(chain, chain.start_offset, new.start_offset) for chain in self.chains]
        after = [_part(chain, new.end_offset, chain.end_offset) for chain in self.chains]
        chains: list[ObjectChain] = []
        for chain in (chain for chain in (*before, new, *after) if chain.offsets):
            if chains and (chains[-1].url, chains[-1].folder, chains[-1].root) == (chain.url, chain.folder, chain.root):
                chains[-1] = replace(chains[-1], end_offset=chain.end_offset)
            else:
                chains.append(chain)
        return replace(self, chains=tuple(chains))


def _part(chain: ObjectChain, start: int, end: int) -> ObjectChain:
    return replace(chain, start_offset=max(chain.start_offset, start), end_offset=min(chain.end_offset, end))


def entry_without_object(offsets: range, append_ms: int = 0) -> ManifestEntry:
    """Return the entry for offsets that no object has."""
    return ManifestEntry("", offsets.start, offsets.stop, 0, 0, -1, append_ms, 0)


def overlap(first: range, second: range) -> range:
    """Return the offsets that are in both ranges."""
    return range(max(first.start, second.start), min(first.stop, second.stop))


def without(offsets: range, removed: Iterable[range]) -> list[range]:
    """Return the parts of a range that are in none of the others, in order."""
    parts, start = [], offsets.start
    for other in sorted(filter(None, removed), key=lambda other: other.start):
        parts.append(range(start, min(other.start, offsets.stop)))
        start = max(start, other.stop)
    return [part for part in (*parts, range(start, offsets.stop)) if part]


NO_REMOTE_LOG = RemoteLog()


def stays_local(topic: str, cleanup_policy: str) -> bool:
    """Return whether the disks must have all records of a topic, because compaction or the nodes read them there."""
    return "compact" in cleanup_policy or rules_of(topic).stays_local
