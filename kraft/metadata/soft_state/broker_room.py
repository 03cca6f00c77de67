"""Tracks which brokers' disks are full: soft state of the controller, from their heartbeats.

A full broker serves reads but accepts no records: producers cannot write to the partitions that it leads, even if other
replicas have disk space.
"""

from collections.abc import Collection

from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage


class FullBrokers:
    """Tracks full brokers. Pure. A new controller learns the state of all brokers within one heartbeat interval."""

    def __init__(self) -> None:
        self._full: set[int] = set()
        self._has_changed = False
        self._image = EMPTY_IMAGE

    @property
    def full(self) -> Collection[int]:
        """The brokers without disk space."""
        return self._full

    def record_disk_state(self, node_id: int, *, full: bool) -> bool:
        """Note a broker's own report. Returns whether it is a change."""
        if full is (node_id in self._full):
            return False
        (self._full.add if full else self._full.discard)(node_id)
        self._has_changed = True
        return True

    def must_move(self, image: MetadataImage) -> tuple[int, ...]:
        """Return the full brokers, whose leaderships should move to other replicas; none if nothing has changed since
        the last call.
        """
        old, self._image = self._image, image
        has_changed, self._has_changed = self._has_changed, False
        same = old.topics_by_id is image.topics_by_id and old.brokers is image.brokers
        return () if same and not has_changed else tuple(sorted(self._full))
