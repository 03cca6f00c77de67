"""The methods of `Consumer` that read and move its positions in partitions."""

from collections.abc import Mapping

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import ClientError, NoBrokerError
from ottla.client.fetching.partition_reader import PartitionReader, Start
from ottla.client.group_session import GroupSession
from ottla.client.offsets import OffsetAndTime, OffsetSpec, find_offsets
from ottla.client.records import TopicPartition


class ConsumerPositions:
    """Seeks, pauses and looks up offsets, whether the program or a group has assigned the partitions."""

    _view: ClusterView
    _reader: PartitionReader
    _group: GroupSession | None

    async def partitions_of(self, topic: str) -> list[TopicPartition]:
        """Return all partitions of a topic.

        Args:
            topic: The name of the topic.

        Raises:
            BrokerError: The topic does not exist.
        """
        await self._view.refresh([topic])
        view = self._view.topics.get(topic)
        if view is None:
            raise self._view.errors.get(topic) or NoBrokerError(f"the metadata of topic {topic} is not available yet")
        return [TopicPartition(topic, index) for index in range(len(view.leaders))]

    def seek(self, where: tuple[str, int], offset: Start) -> None:
        """Continue a partition at another position.

        Args:
            where: An assigned partition, as (topic, number).
            offset: An offset, "earliest", "latest" or "committed".
        """
        if offset == "committed":
            self._require_group()
        self._reader.seek(TopicPartition(*where), offset)

    def pause(self, where: tuple[str, int]) -> None:
        """Return no records of a partition until `resume`.

        Args:
            where: An assigned partition, as (topic, number).
        """
        self._reader.pause(TopicPartition(*where))

    def resume(self, where: tuple[str, int]) -> None:
        """Continue a paused partition at its position.

        Args:
            where: An assigned partition, as (topic, number).
        """
        self._reader.resume(TopicPartition(*where))

    @property
    def paused(self) -> list[TopicPartition]:
        """Return the paused partitions."""
        return [where for where, position in self._reader.positions.items() if position.paused]

    @property
    def assignment(self) -> list[TopicPartition]:
        """Return the assigned partitions."""
        return list(self._reader.positions)

    def position(self, where: tuple[str, int]) -> int | None:
        """Return the offset of the next record of a partition, or None while it is not known yet.

        Args:
            where: An assigned partition, as (topic, number).
        """
        offset = self._reader.assigned(TopicPartition(*where)).next_offset
        return offset if offset >= 0 else None

    def lag(self, where: tuple[str, int]) -> int | None:
        """Return the number of records up to the last known end, or None while that is not known yet.

        Args:
            where: An assigned partition, as (topic, number).
        """
        position = self._reader.assigned(TopicPartition(*where))
        if position.next_offset < 0 or position.end_offset < 0:
            return None
        return max(position.end_offset - position.next_offset, 0)

    async def offsets(self, queries: Mapping[tuple[str, int], OffsetSpec | int]) -> dict[TopicPartition, OffsetAndTime]:
        """Look up offsets by name, or by a timestamp in milliseconds.

        Args:
            queries: For each (topic, partition), an `OffsetSpec` or a timestamp in milliseconds.

        Raises:
            BrokerError: A leader refuses the request.
        """
        if any(self._view.leader(*where).node_id < 0 for where in queries):
            await self._view.refresh(sorted({topic for topic, _ in queries}))
        offsets = await find_offsets(self._view, queries, self._reader.isolation_level)
        return {TopicPartition(*where): offset for where, offset in offsets.items()}

    def _require_group(self) -> GroupSession:
        if self._group is None:
            raise ClientError("this consumer has no group; create it with Consumer(..., group_id=...)")
        return self._group
