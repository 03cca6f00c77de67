"""A node's latest metadata: the state machine of the metadata log, on every node."""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple, Protocol

from ottla.common.callbacks import Callbacks
from ottla.common.node_log import get_logger
from ottla.kraft.metadata import records
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage, snapshot_records
from ottla.kraft.raft.messages import Entry, EntryKind

log = get_logger("metadata")


class AppliedEntry(NamedTuple):
    """An entry of the metadata log with its decoded records. Only commands have records."""

    offset: int
    term: int
    records: Sequence[records.Record]


def replay_entry(delta: MetadataDelta, entry: Entry) -> AppliedEntry:
    """Replay a log entry of any kind into the delta."""
    decoded = records.decode(entry.data) if entry.kind is EntryKind.COMMAND else []
    delta.replay_all(decoded)
    if entry.kind is EntryKind.NOOP:
        delta.begin_term(entry.data, entry.index)
    return AppliedEntry(entry.index, entry.term, decoded)


class Metadata(Protocol):
    """Gives access to the metadata. Each change produces a new image object."""

    @property
    def image(self) -> MetadataImage:
        """The latest metadata image."""
        ...


class MetadataCache:
    """Holds the latest image that this node has applied.

    `on_change` is called for each new image, in order: (old, new). `on_entries` is called before it with the entries
    between the two, unless the new image comes from a snapshot.
    """

    def __init__(self, image: MetadataImage = EMPTY_IMAGE) -> None:
        self.image = image
        self.on_change: Callbacks[MetadataImage, MetadataImage] = Callbacks()
        self.on_entries: Callbacks[MetadataImage, MetadataImage, Sequence[AppliedEntry]] = Callbacks()
        self._waiters: list[tuple[int, asyncio.Future[None]]] = []  # Each offset is beyond the image.

    def apply(self, entries: Sequence[Entry]) -> None:
        """Apply committed entries and publish the new image."""
        if not entries:
            return
        delta = MetadataDelta(self.image)
        applied = [replay_entry(delta, entry) for entry in entries]
        image = delta.apply(entries[-1].index, entries[-1].term)
        self.on_entries.run(self.image, image, applied)
        self._publish(image)

    def restore(self, data: bytes, index: int, term: int) -> None:
        """Replace the image with a snapshot."""
        delta = MetadataDelta(EMPTY_IMAGE)
        delta.replay_all(records.decode(data))
        self._publish(delta.apply(index, term))

    def snapshot(self) -> bytes:
        """Return the image as bytes."""
        return records.encode(snapshot_records(self.image), self.image.metadata_level)

    async def applied(self, offset: int) -> None:
        """Wait until the image is at least at `offset`."""
        if self.image.offset >= offset:
            return
        done = asyncio.get_running_loop().create_future()
        self._waiters.append((offset, done))
        await done

    def _publish(self, image: MetadataImage) -> None:
        old, self.image = self.image, image
        if old.cluster_id and image.unclean_elections > old.unclean_elections:
            log.warning(
                "unclean election: acknowledged records may be lost",
                elections=image.unclean_elections - old.unclean_elections,
                total=image.unclean_elections,
            )
        self.on_change.run(old, image)
        remaining = []
        for offset, done in self._waiters:
            if offset > image.offset:
                remaining.append((offset, done))
            elif not done.done():
                done.set_result(None)
        self._waiters = remaining
