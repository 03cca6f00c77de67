"""The types that consumers return and accept."""

from collections.abc import Mapping
from typing import NamedTuple

from ottla.records.record import Header
from ottla.retries.core.dead_letter_records import RecordOrigin
from ottla.retries.core.message_id import message_id


class TopicPartition(NamedTuple):
    """A partition of a topic."""

    topic: str
    partition: int


class ConsumerRecord(NamedTuple):
    """A record. value None is a tombstone. topic_id: changes when the topic is recreated, "" if unknown."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: tuple[Header, ...]
    topic_id: str = ""

    @property
    def id(self) -> str:
        """Identifies the message for good, like `ottla.Message.id`."""
        position = RecordOrigin(self.topic, self.partition, self.offset, self.timestamp_ms, "", self.topic_id)
        return message_id(position, self.headers)


class OffsetAndMetadata(NamedTuple):
    """A committed offset, that of the next record to read. leader_epoch -1: unknown. commit_timestamp_ms -1: not
    reported.
    """

    offset: int
    metadata: str = ""
    leader_epoch: int = -1
    commit_timestamp_ms: int = -1


Positions = Mapping[tuple[str, int], int | OffsetAndMetadata] | Mapping[TopicPartition, int | OffsetAndMetadata]
"""Offsets to commit by partition. Type checkers need one key type per mapping, so there are two."""
