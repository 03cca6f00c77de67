"""The indexes of keys on one node, within their share of its memory."""

import asyncio

from ottla.cluster.errors import OffsetNotAvailableError
from ottla.cluster.messaging.keys.key_table import KEY_BYTES
from ottla.cluster.messaging.keys.partition_index import PartitionIndex
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError

log = get_logger("keys")

IN_USE_S = REFUSED_S = 60.0
"""An index is in use for this long after a lookup. One that has not fitted is not built again for as long."""


class KeyIndexFullError(OttlaError):
    """The leader has no memory for the index of a partition."""

    code = ErrorCode.KEY_INDEX_FULL


class NodeIndexes:
    """Begins an index at its first use. If they do not fit, those go that are not in use.

    Then the newest goes. Otherwise a partition that is too large would evict all others before it is refused.
    """

    def __init__(self, node_id: int, share_bytes: int) -> None:
        self._node_id = node_id
        self._share_bytes = share_bytes
        self.used_bytes = 0
        self._indexes: dict[TopicIdPartition, PartitionIndex] = {}
        """The oldest comes first."""
        self._refused: set[TopicIdPartition] = set()
        self._tasks: asyncio.TaskGroup | None = None

    async def run_indexes(self) -> None:
        """Keep the indexes until cancelled."""
        async with asyncio.TaskGroup() as self._tasks:
            try:
                await asyncio.Event().wait()
            finally:
                self._tasks = None

    def index_of(self, partition: Partition, partitions: int) -> PartitionIndex:
        """Return the index of a partition that this node leads, in a topic with this many. Raises OttlaError."""
        identity = partition.identity
        if (index := self._indexes.get(identity)) is not None and index.partition is partition and index.is_current:
            return index
        if index is not None:
            self._indexes.pop(identity).close()
        if identity in self._refused:
            raise self._full(partition)
        if self._tasks is None:
            raise OffsetNotAvailableError(f"node {self._node_id} is not running: try again")
        index = self._indexes[identity] = PartitionIndex(partition, partitions, self._resize)
        self._tasks.create_task(self._follow(index))
        return index

    async def _follow(self, index: PartitionIndex) -> None:
        try:
            await index.follow_log()
        finally:
            if self._indexes.get(index.partition.identity) is index:
                del self._indexes[index.partition.identity]

    def _resize(self, growth_bytes: int) -> None:
        self.used_bytes += growth_bytes
        while growth_bytes > 0 and self.used_bytes > self._share_bytes:
            idlest = max(self._indexes.values(), key=lambda index: (not index.is_current, index.idle_s))
            if not idlest.is_current or idlest.idle_s > IN_USE_S:
                self._indexes.pop(idlest.partition.identity).close()
                continue
            identity, index = self._indexes.popitem()
            log.warning("no memory for the index of keys", partition=index.partition.name, share=self._share_bytes)
            self._refused.add(identity)
            asyncio.get_running_loop().call_later(REFUSED_S, self._refused.discard, identity)
            index.close(self._full(index.partition))

    def _full(self, partition: Partition) -> KeyIndexFullError:
        return KeyIndexFullError(
            f"the index of the keys of {partition.name} does not fit: node {self._node_id} has room for "
            f"{self._share_bytes // KEY_BYTES:,} keys in all partitions that it leads. Give the nodes more memory, add "
            "nodes, delete keys by compaction or retention, or keep a cache with Read"
        )
