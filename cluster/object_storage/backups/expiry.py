"""Decides which restore points and objects are deleted. Pure."""

from collections.abc import Sequence
from math import inf
from uuid import UUID

from ottla.cluster.object_storage.keys import LostOffsets, ObjectName, RestorePoint
from ottla.kraft.metadata.remote_log import RemoteLog


def expired_points(
    points: Sequence[RestorePoint], now_ms: int, retention_ms: int, interval_ms: int
) -> list[RestorePoint]:
    """Return those of a cluster's restore points, given oldest first, that may be deleted.

    A clock alone deletes none: as many as fit into the retention always stay. While the newest is partial, all
    complete ones stay: only the objects of the newest are checked, so any of them may be the last intact one.
    """
    surplus = points[: -max(retention_ms // interval_ms, 1)]
    if surplus and points[-1].incomplete_partitions:
        surplus = [point for point in surplus if point.incomplete_partitions]
    # A time that is far ahead was wrong, and would keep its records for as long.
    return [point for point in surplus if abs(now_ms - point.time_ms) > retention_ms]


class UsedOffsets:
    """The offsets for which remote logs use each folder. A restored topic shares the folder of its original.

    They have no end for the topic that uploads there. So objects whose commits were lost in a recovery of the quorum
    stay, and so does the last upload of a deposed leader.
    """

    def __init__(self) -> None:
        self._by_folder: dict[str, dict[UUID, tuple[int, float]]] = {}

    def add_log(self, topic_id: UUID, log: RemoteLog) -> None:
        """Record that a topic or a restore point needs a log."""
        # The URL is not compared, because two URLs may lead to one store.
        for chain in log.chains:
            used = self._by_folder.setdefault(chain.folder, {})
            start, end = used.get(topic_id) or (log.start_offset, inf if f"/{topic_id}/" in chain.folder else 0)
            used[topic_id] = min(start, log.start_offset), max(end, chain.root.end_offset)

    def add_point(self, point: RestorePoint) -> None:
        """Record that a restore point is kept, and with it a note that it is damaged."""
        self._by_folder[point.key] = {UUID(int=0): (0, inf)}

    def is_needed(self, key: str) -> bool:
        """Return whether an object may have records or manifests of these logs, or notes their loss."""
        if (note := LostOffsets.parse(key, "")) is not None:
            return self._is_used(note.folder, note.offsets)
        name = ObjectName.parse(key)
        return name is not None and self._is_used(key.rpartition("/")[0], range(name.base_offset, name.end_offset))

    def _is_used(self, folder: str, offsets: range) -> bool:
        used = self._by_folder.get(folder, {}).values()
        return any(start < offsets.stop and offsets.start < end for start, end in used)
