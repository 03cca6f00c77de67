"""A consumer's ownership of one partition."""

from contextlib import AbstractAsyncContextManager
from uuid import UUID

from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies
from ottla.cluster.messaging.consumers.leases import tag_in, without_tag
from ottla.cluster.messaging.consumers.node_logs import NodeLogs
from ottla.cluster.messaging.consumers.offset_committer import OffsetCommitter
from ottla.cluster.messaging.consumers.outstanding_records import OutstandingRecords
from ottla.cluster.messaging.log_access.log_continuity import Continuation
from ottla.cluster.messaging.log_access.partition_leader_client import GetOffsetRange, ReadStart
from ottla.cluster.services.offsets import OffsetQuery
from ottla.kraft.metadata.group_controls import purged_end
from ottla.retries.core.finished_offsets import is_reset
from ottla.retries.dead_letter_topic import SourcePartition
from ottla.retries.dispatcher import Dispatcher
from ottla.retries.partition_worker import Executor

CONFIRM_S = 5.0


class NodePartitionOwner:
    """Lets a partition worker read and commit through this node; implements `PartitionOwner`.

    Reads and commits name the topic's id. A new topic with the same name has other records at the same offsets.
    """

    def __init__(
        self,
        source: SourcePartition,
        topic_id: UUID,
        member_id: str,
        records: OutstandingRecords,
        commits: OffsetCommitter,
        logs: NodeLogs,
        node: ConsumerDependencies,
        *,
        latest: bool,
    ) -> None:
        """A group without a position starts at the end with `latest`, and otherwise at the first record."""
        self._source = source
        self._topic_id = topic_id
        self.member_id = member_id
        self._records = records
        self._commits = commits
        self._logs = logs
        self._node = node
        self._latest = latest

    def turn(self) -> AbstractAsyncContextManager[None]:
        """Hold a slot for claiming the partition, because a consumer may have many."""
        return self._node.join_limiter.turn()

    async def start_position(self) -> tuple[tuple[int, str], bool]:
        """Return the position to start from, and whether the group has committed it."""
        _, topic, partition = self._source
        position = await self._commits.fetch_committed(topic, partition)
        if (position is None or is_reset(*position)) and purged_end(self._node.metadata_view.image, *self._source):
            # A reset removes the mark of a purge before it commits, but this node may not have seen that yet.
            await self._node.metadata_view.confirm_metadata(CONFIRM_S)
        query = OffsetQuery.LATEST if self._latest else OffsetQuery.EARLIEST
        start = ReadStart(query, -1, Continuation(self._topic_id), self._node.metadata_view.image.offset)
        offsets = await self._node.leaders.call(GetOffsetRange(topic, partition, read_start=start))
        is_committed = True
        if position is None or position[0] > offsets.end:
            # The group is new, or the log was truncated.
            position, is_committed = (offsets.start, ""), False
        if self._records.leases is None:
            return position, is_committed
        tag = "" if is_reset(*position) else tag_in(position[1])
        self._commits.tags[topic, partition] = tag or f"{self._node.rng.getrandbits(48):x}"
        # A new tag must be committed before the first lease. After a reset, the claim commits anyway.
        return (position[0], without_tag(position[1])), is_committed and (bool(tag) or is_reset(*position))

    async def topic_id(self) -> str:
        """Return the id of the assigned topic."""
        return str(self._topic_id)

    async def create_retry_log(self) -> None:
        """Create the topic's retry log unless it exists."""
        await self._node.side_topics.create_retry_log(self._source.group, self._source.topic)

    async def commit(self, position: tuple[int, str]) -> None:
        """Commit a position of the group. Raises OttlaError when another member owns the partition."""
        await self._commits.commit_now(self._source.topic, self._source.partition, position)

    def open(self, dispatcher: Dispatcher, offset: int) -> Executor:
        """Start reading from an offset on and delivering the records."""

        def on_deleted(offsets: range) -> None:
            self._records.note_deleted(dispatcher.count_unfinished(offsets))

        dispatcher.on_deleted.add(self._records.note_deleted)
        _, topic, partition = self._source
        reader = self._logs.follow_source(topic, self._topic_id, partition, offset, on_deleted)
        if self._records.leases is None:
            return self._records.open_partition(dispatcher, reader)
        name = (
            f"{self._node.incarnation.node_id}-{self._commits.tags[topic, partition]}-{self._node.rng.getrandbits(32)}"
        )
        return self._records.open_partition(dispatcher, reader, name)

    def close(self) -> None:
        """Do nothing: `InFlightRecords.drain` has already stopped the reading."""
