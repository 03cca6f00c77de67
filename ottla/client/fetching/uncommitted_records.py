"""Which records a consumer has returned since its last commit. An aborted transaction returns them again."""

from collections.abc import Mapping

from ottla.client.records import TopicPartition


class UncommittedRecords:
    """Tells a transaction whether it may commit the consumer's positions, and where to rewind after an abort."""

    def __init__(self) -> None:
        self.offsets: dict[TopicPartition, range] = {}
        self.lost_partition: TopicPartition | None = None
        """A partition that was taken away with uncommitted records. Its next owner processes them again."""
        self.is_rewound = False
        """Whether the program has neither polled nor sought since an abort, so that its records will come again."""

    def note_returned(self, topic_partition: TopicPartition, first_offset: int, last_offset: int) -> None:
        """Add records that the program has got."""
        earlier = self.offsets.get(topic_partition)
        start = first_offset if earlier is None else min(earlier.start, first_offset)
        self.offsets[topic_partition] = range(start, last_offset + 1)

    def note_committed(self, topic_partition: TopicPartition, offset: int) -> None:
        """Forget the records before an offset."""
        returned = self.offsets.pop(topic_partition, None)
        if returned is not None and offset < returned.stop:
            self.offsets[topic_partition] = range(offset, returned.stop)

    def note_put_back(self, topic_partition: TopicPartition, offset: int) -> None:
        """Forget the records from an offset on, which a poll will return again."""
        if (returned := self.offsets.pop(topic_partition, None)) is not None and offset > returned.start:
            self.offsets[topic_partition] = range(returned.start, offset)

    def not_before_commits(self, offsets: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
        """Move offsets of returned records behind what the program has committed itself, which stays committed."""
        return {each: max(offset, self.offsets[each].start) for each, offset in offsets.items() if each in self.offsets}

    def note_unassigned(self, topic_partition: TopicPartition) -> None:
        """Forget a partition whose position the consumer can no longer commit."""
        if self.offsets.pop(topic_partition, None) is not None:
            self.lost_partition = topic_partition
