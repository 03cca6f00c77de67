"""What the metadata says about the records of a partition in object stores (decision 0053)."""

from msgspec import Struct

from ottla.kraft.metadata.topic_names import RESERVED_TOPICS
from ottla.retries.topic_names import takes_copies


class ManifestEntry(Struct, frozen=True, array_like=True):
    """The offsets [base_offset, end_offset) of a chain of objects.

    level: 0 for a chunk, which is the unit of a download. Otherwise the manifest of the object `name` has the details.
    start_byte, end_byte: counted over the batches of the whole chain. append_ms: no record was appended later.
    records_end: only markers and aborted records follow this offset.
    position, stored_bytes, crc: of a chunk, after its object's manifest.
    """

    name: str
    base_offset: int
    end_offset: int
    start_byte: int
    end_byte: int
    max_timestamp: int
    append_ms: int
    records_end: int
    level: int = 0
    position: int = 0
    stored_bytes: int = 0
    crc: int = 0


class ObjectChain(Struct, frozen=True, array_like=True):
    """Consecutive objects in one folder of a store.

    first: no earlier chunk is needed any more. root: covers the whole chain. objects: how many were ever added.
    """

    url: str
    folder: str
    first: ManifestEntry
    root: ManifestEntry
    objects: int
    created_ms: int

    @property
    def end_offset(self) -> int:
        """The offset after its last record."""
        return self.root.end_offset

    @property
    def size_bytes(self) -> int:
        """The size of the batches from `first` on."""
        return self.root.end_byte - self.first.start_byte


class RemoteLog(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The offsets [start_offset, end_offset) of a partition. An offset belongs to the first chain that ends after it.

    start_offset: only rises. last_epoch: the leader epoch of the last record, or -1. version: grows when a leader
    replaces the chains. leader_epoch: of that leader. restored_ms: when the partition was restored, or 0.
    is_downloading: the partition serves no client until its leader has appended these records to its log.
    """

    start_offset: int = 0
    chains: tuple[ObjectChain, ...] = ()
    last_epoch: int = -1
    version: int = 0
    leader_epoch: int = 0
    restored_ms: int = 0
    is_downloading: bool = False

    @property
    def end_offset(self) -> int:
        """Where the next upload begins."""
        return self.chains[-1].end_offset if self.chains else self.start_offset

    @property
    def size_bytes(self) -> int:
        """The size of the batches, including deleted ones that the leader has not subtracted yet."""
        return sum(chain.size_bytes for chain in self.chains)

    def chains_from(self, offset: int) -> tuple[ObjectChain, ...]:
        """Return the chain of an offset, and the later ones."""
        return tuple(chain for chain in self.chains if chain.end_offset > offset)


NO_REMOTE_LOG = RemoteLog()


def stays_local(topic: str, cleanup_policy: str) -> bool:
    """Return whether the disks must have all records of a topic, because compaction or the nodes read them there."""
    return "compact" in cleanup_policy or topic in RESERVED_TOPICS or takes_copies(topic)
