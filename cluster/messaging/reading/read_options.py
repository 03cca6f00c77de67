"""What a client wants to read, and which partitions that means in a topic. Pure."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from ottla.cluster.messaging.log_access.log_continuity import DiscontinuityError, TopicRecreatedError
from ottla.cluster.messaging.reading.cursor import PARTITIONS_MAX, Coverage, Cursor
from ottla.cluster.services.offsets import OffsetQuery
from ottla.errors import ErrorCode
from ottla.kraft.metadata.errors import InvalidRequestError, UnknownTopicError
from ottla.kraft.metadata.image import TopicImage
from ottla.records.key_partition import partition_for_key


class KeyMovedError(DiscontinuityError):
    """A reader of one key's partition would miss the key's new records."""

    code = ErrorCode.POSITION_OUT_OF_RANGE


class ReadOptions(NamedTuple):
    """The fields of a ReadRequest that decide which records it gets. A cursor overrides `offsets`, and these override
    `start` and `tail`.
    """

    topic: str
    partitions: frozenset[int]
    """Empty for those of the cursor, or else for the whole topic."""
    start: OffsetQuery
    timestamp_ms: int
    tail: int | None
    """How many offsets before `start` to begin."""
    offsets: Mapping[int, int]
    cursor: Cursor | None
    keys: frozenset[bytes] | None
    """None for all keys."""
    key_partition_only: bool
    skips_deleted: bool
    stops_at_end: bool

    def coverage(self) -> Coverage:
        """Return what the cursors of this call are good for. Raises InvalidRequestError."""
        earlier = Coverage(began_with_tail=self.tail is not None) if self.cursor is None else self.cursor.coverage
        return earlier.narrowed_to(self.keys)

    def cursor_age_ms(self, now_ms: int) -> int:
        """Return the age that leaders check at the start. A cursor without a time may be of any age."""
        if self.cursor is None or self.skips_deleted:
            return 0
        return max(now_ms - (self.cursor.synced_ms or 0), 0)

    def selection(self, topic: TopicImage) -> frozenset[int]:
        """Return the selected partitions, or none for the whole topic.

        Raises InvalidRequestError, UnknownTopicError, DiscontinuityError.
        """
        selection, cursor = self.partitions, self.cursor
        if cursor is not None and cursor.topic_id != topic.topic_id:
            raise TopicRecreatedError(topic.name)
        if self.key_partition_only:
            selection = frozenset([self.key_partition(topic, cursor)])
        if cursor is not None:
            others = selection - cursor.positions.keys()
            if others and (not cursor.is_whole_topic or len(others) + len(cursor.positions) > PARTITIONS_MAX):
                raise InvalidRequestError(
                    f"the cursor has no position for partition {min(others)}: read it in another call"
                )
            if not cursor.is_whole_topic:
                selection = selection or frozenset(cursor.positions)
        check_partition_count(topic.name, selection or topic.partitions)
        for index in sorted({*selection, *self.offsets}):
            if index not in topic.partitions:
                raise UnknownTopicError(
                    f"{topic.name} has no partition {index}: use a number from 0 to {len(topic.partitions) - 1}"
                )
            if selection and index not in selection:
                raise InvalidRequestError(
                    f"start_offsets has partition {index}, which is not selected: add it to partitions"
                )
        return selection

    def key_partition(self, topic: TopicImage, cursor: Cursor | None) -> int:
        """Return the partition that Publish chooses for the keys.

        Raises KeyMovedError if the cursor is for another, and InvalidRequestError if there are several.
        """
        assert self.keys is not None
        partitions = {_partition_of(key, topic, cursor) for key in sorted(self.keys)}
        if len(partitions) > 1:
            raise InvalidRequestError(
                f"the keys belong to {len(partitions)} partitions of {topic.name}, but key_partition_only reads one: "
                "omit it, or read each key in a call of its own"
            )
        return partitions.pop()

    def check_key_has_not_moved(self, topic: TopicImage, cursor: Cursor) -> None:
        """Raise the errors of `key_partition`."""
        self.key_partition(topic, cursor)


def _partition_of(key: bytes, topic: TopicImage, cursor: Cursor | None) -> int:
    partition = partition_for_key(key, len(topic.partitions))
    if cursor is None:
        return partition
    # A call without key_partition_only returns cursors of the whole topic.
    before = [partition_for_key(key, len(cursor.positions))] if cursor.is_whole_topic else [*cursor.positions]
    if before != [partition]:
        raise KeyMovedError(
            f"the key now belongs to {topic.name}-{partition}, because partitions were added or the cursor is from "
            "another request: start again without the cursor and without key_partition_only"
        )
    return partition


def check_partition_count(topic: str, partitions: Collection[int]) -> None:
    """Raise InvalidRequestError if a cursor cannot hold these partitions."""
    if len(partitions) > PARTITIONS_MAX:
        raise InvalidRequestError(
            f"this call would read {len(partitions)} partitions of {topic}, and the maximum is {PARTITIONS_MAX}: "
            "select some with `partitions`, and read the others in further calls"
        )
