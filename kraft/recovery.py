"""Disaster recovery when a majority of the voters is permanently lost: one survivor continues its log as the only
voter.

The membership counts the recoveries. The other nodes have a lower count: the survivor refuses them, and they learn that
they must begin with an empty metadata log.
"""

from collections import deque
from random import Random
from typing import NamedTuple

from ottla.kraft.metadata import records
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage
from ottla.kraft.metadata.recovery import recovery_records
from ottla.kraft.metadata_cache import replay_entry
from ottla.kraft.raft.membership import NOBODY, Member, Membership
from ottla.kraft.raft.messages import TERM_ID_BYTES, Entry, EntryKind, HardState
from ottla.kraft.raft.ready import Persist
from ottla.kraft.store import FOLDER, RaftStore
from ottla.storage import checkpoint
from ottla.storage.disk import Disk

TERMS = 10_000
"""The new term is higher by this number, so that it exceeds all terms that the lost nodes can have reached."""
MARK = "left-behind"
MARK_VERSION = 1
KEPT_FOLDER = f"{FOLDER}.before-recovery"


class Survivor(NamedTuple):
    """The content of one node's metadata log. Of several survivors, the one with the highest (term, entry) is the most
    up to date.
    """

    term: int
    entry: int
    membership: Membership
    image: MetadataImage


def read_metadata(store: RaftStore) -> Survivor:
    """Read a stopped node's metadata log to its end, committed or not. Raises the store's errors for unreadable
    files.
    """
    restored = store.restored()
    image, membership = EMPTY_IMAGE, NOBODY
    if restored.snapshot is not None:
        delta = MetadataDelta(image)
        delta.replay_all(records.decode(store.snapshot_data()))
        image = delta.apply(restored.snapshot.index, restored.snapshot.term)
        membership = restored.snapshot.membership
    for entry in restored.entries:
        if entry.index <= image.offset:
            continue
        delta = MetadataDelta(image)
        replay_entry(delta, entry)
        if entry.kind is EntryKind.MEMBERSHIP:
            membership = Membership.decode(entry.data)
        image = delta.apply(entry.index, entry.term)
    return Survivor(image.term, image.offset, membership, image)


async def continue_as_only_voter(store: RaftStore, node_id: int, address: str, rng: Random) -> Survivor:
    """Make the node of this store the only voter, durably. Returns the previous content of its log.

    The new term has its own id. It shows other nodes that they have applied entries which this log lacks. They then
    keep the logs of partitions that this log does not contain (docs/design/consensus.md#lost-metadata).

    Raises the store's errors.
    """
    survivor = read_metadata(store)
    term = max(survivor.term, store.hard_state.term) + TERMS
    own = Member(node_id, address, directory_id=store.metadata_directory_id)
    alone = Membership((own,), recoveries=survivor.membership.recoveries + 1)
    changes = recovery_records(survivor.image, node_id, rng, next_offset=survivor.entry + 3)
    entries = (
        Entry(survivor.entry + 1, term, EntryKind.NOOP, rng.randbytes(TERM_ID_BYTES)),
        Entry(survivor.entry + 2, term, EntryKind.MEMBERSHIP, alone.encode()),
        Entry(survivor.entry + 3, term, EntryKind.COMMAND, records.encode(changes, survivor.image.metadata_level)),
    )
    persist = Persist(1, HardState(term, node_id), snapshot=None, truncate_from=None, entries=entries)
    await store.persist(deque([persist]))
    return survivor


async def mark_left_behind(disk: Disk) -> None:
    """Mark this node as left out of a recovery: its next start begins with an empty metadata log. Raises OSError."""
    await checkpoint.write(disk, f"{FOLDER}/{MARK}", b"", MARK_VERSION)


async def set_aside_if_left_behind(disk: Disk) -> bool:
    """Rename the metadata log of a node that was left behind, to keep it for analysis. Returns whether there was one.

    Raises OSError.
    """
    if not disk.exists(f"{FOLDER}/{MARK}"):
        return False
    if disk.exists(KEPT_FOLDER):
        await disk.remove(KEPT_FOLDER)
    disk.rename(FOLDER, KEPT_FOLDER)
    await disk.sync_folder("")
    return True
