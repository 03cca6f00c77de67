"""Creates, finds, opens and removes the segment files in a log's folder.

All other modules get segments here and read them through `Segment.file`. The names of the files decide a segment's
state (`segment_name`):

- *Provisional*: the segments before it are not durable yet. To *publish* it is to give it its final name.
- *Void*: a newer segment's name has taken it out of the log. Its files must stay until that name is durable.
"""

from functools import partial

from ottla.common.concurrency import cancelled_by_us
from ottla.storage.disk import Disk, DiskFile
from ottla.storage.disk_reserve import with_reserve
from ottla.storage.indexes import active_index
from ottla.storage.lost_end import LostEnd
from ottla.storage.segment import Segment
from ottla.storage.segment_name import SegmentName, parse, parse_side_file

SIDE_FILES = ("index", "timeindex", "crcindex", "txnindex", "snapshot", active_index.SUFFIX)
REWRITTEN_FILE = "compacted.partial"
"""The file of a segment that is being rewritten. If a crash leaves it behind, the next rewriting removes it."""


class SegmentFiles:
    """The segment files of one log. `interval` is always the log's `index_interval_bytes`."""

    __slots__ = ("_void", "disk", "folder", "lost_end")

    def __init__(self, disk: Disk, folder: str) -> None:
        self.disk = disk
        self.folder = folder
        self.lost_end = LostEnd(disk, folder)
        self._void: list[SegmentName] = []  # In the order in which they became void; none is in the log.

    def names(self) -> list[SegmentName]:
        """Return the names of all segments in the folder, including those that are no longer part of the log."""
        return [name for name in map(parse, self.disk.list(self.folder)) if name is not None]

    def were_used(self) -> bool:
        """Return whether there is more than the empty segment with which a log is created. Raises OSError."""
        for name in self.names():
            file = self.open(name, 0).file
            size = file.size
            file.close()
            if size or name.sequence:
                return True
        return False

    def create_segment(self, name: SegmentName, interval: int, now_ms: int) -> Segment:
        """Create a segment. Raises OSError."""
        file = with_reserve(self.disk, partial(self.disk.open, f"{self.folder}/{name.file_name}", create=True))
        segment = Segment(self.disk, self.folder, name, file, interval)
        segment.created_ms = segment.last_append_ms = now_ms
        return segment

    def open(self, name: SegmentName, interval: int) -> Segment:
        """Open a segment of an earlier process; its content is not known yet. Raises OSError."""
        return Segment(self.disk, self.folder, name, self._open_data(name, name.skipped_bytes), interval)

    def _open_data(self, name: SegmentName, skipped_bytes: int) -> DiskFile:
        file = self.disk.open(f"{self.folder}/{name.file_name}")
        if skipped_bytes:
            file.skip(skipped_bytes)
        return file

    def open_again(self, segment: Segment) -> DiskFile:
        """Open a separate handle on a segment's data, which the caller closes. Raises OSError."""
        return self._open_data(segment.name, segment.name.skipped_bytes)

    def open_rest(self, segment: Segment, base_offset: int, position: int, interval: int) -> Segment:
        """Open a segment for the batches of another one from a position on. The two share their file, which keeps its
        name until `name_rest`. Raises OSError.
        """
        old = segment.name
        name = old._replace(
            base_offset=base_offset, revision=old.revision + 1, skipped_bytes=old.skipped_bytes + position
        )
        return Segment(self.disk, self.folder, name, self._open_data(old, name.skipped_bytes), interval)

    def name_rest(self, segment: Segment, rest: Segment) -> None:
        """Rename a segment's file, so that a start finds only its rest. Raises OSError."""
        with_reserve(self.disk, partial(self.disk.rename, segment.path, rest.path))

    async def remove_other_side_files(self, name: SegmentName) -> None:
        """Remove the side files of a segment's other revisions, once its name is durable. After a crash in a cut, no
        data file leads to them. Raises OSError.
        """
        for file in self.disk.list(self.folder):
            other = parse_side_file(file) if file.partition(".")[2] in SIDE_FILES else None
            if other is not None and other.sequence == name.sequence and other != name:
                await self.disk.remove(f"{self.folder}/{file}")

    def publish(self, segment: Segment) -> None:
        """Give a segment its final name, once everything before it is durable. Raises OSError."""
        final = segment.name.published()
        self.disk.rename(segment.path, f"{self.folder}/{final.file_name}")
        segment.name = final

    async def begin_rewritten(self, name: SegmentName, interval: int) -> Segment:
        """Create a segment that will replace others; it gets its name only in `name_rewritten`. Raises OSError."""
        await self.remove_rewritten()
        file = self.disk.open(f"{self.folder}/{REWRITTEN_FILE}", create=True)
        return Segment(self.disk, self.folder, name, file, interval)

    def name_rewritten(self, segment: Segment) -> None:
        """Give a rewritten segment its name: from now on, a start uses it instead of the segments that it makes void.
        Raises OSError.
        """
        self.disk.rename(f"{self.folder}/{REWRITTEN_FILE}", segment.path)

    async def abandon_rewritten(self, segment: Segment) -> None:
        """Close and remove a rewritten segment that will not be used. Raises OSError, unless this task is cancelled."""
        segment.file.close()
        try:
            await self.remove_rewritten()
        except OSError:
            # The error would replace the cancellation, and a caller that handles it would keep the node running.
            if not cancelled_by_us():
                raise

    async def remove_rewritten(self) -> None:
        """Remove a rewritten segment that was abandoned or left behind by a crash. Raises OSError."""
        await self.disk.remove(f"{self.folder}/{REWRITTEN_FILE}")

    @property
    def void(self) -> frozenset[SegmentName]:
        """The segments whose files wait for `remove_void`."""
        return frozenset(self._void)

    def make_void(self, *names: SegmentName) -> None:
        """Record that segments are no longer part of the log; their files stay until `remove_void`."""
        self._void += names

    async def remove_void(self) -> None:
        """Remove void segments, once the segment name that made them void is durable. Raises OSError."""
        # Segments that become void meanwhile must stay, because the name that makes them void is not durable yet.
        for _ in range(len(self._void)):
            await self.remove(self._void[0])
            del self._void[0]

    async def remove(self, name: SegmentName) -> None:
        """Remove a segment that is no longer part of the log, its data file last. Raises OSError."""
        files = [f"{name.stem}.{suffix}" for suffix in SIDE_FILES]
        files += [name.file_name, name._replace(provisional=not name.provisional).file_name]
        for file in files:
            # Removing a missing file would cost a useless sync. If it reappears after a crash, it is still void.
            if self.disk.exists(f"{self.folder}/{file}"):
                await self.disk.remove(f"{self.folder}/{file}")
