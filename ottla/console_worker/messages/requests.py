"""The parameters and results of the operations on messages."""

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from ottla.console_worker.messages.payloads import ChosenFormat
from ottla.console_worker.messages.record_viewer import RecordView

TopicName = Annotated[str, Meta(min_length=1, max_length=249)]
PartitionNumber = Annotated[int, Meta(ge=0, lt=2**31)]
NonNegative = Annotated[int, Meta(ge=0, le=2**62)]
SearchText = Annotated[str, Meta(max_length=1000)]
PartitionOffsets = Annotated[str, Meta(pattern=r"^(\d{1,9}:\d{1,18}(,\d{1,9}:\d{1,18})*)?$")]
"""An offset for each of some partitions, such as 0:17,1:4."""
AT_THE_END = 10**18 - 1
"""The position of a partition whose end is unknown, because it has no leader."""


class MessageSelection(msgspec.Struct, frozen=True, kw_only=True):
    """Selects records. All given conditions must hold.

    key: the whole key. text: a part of the key, the value or a header, in any case. header: name or name=value.
    filter: an expression in CEL about key, value, headers, partition, offset and timestamp_ms. format: of values.
    positions: where to continue, from the last event of an earlier request.
    """

    topic: TopicName
    partitions: list[PartitionNumber] = []
    key: SearchText = ""
    text: SearchText = ""
    header: SearchText = ""
    filter: SearchText = ""
    format: ChosenFormat = "auto"
    positions: PartitionOffsets = ""


class MessageRange(MessageSelection, frozen=True, kw_only=True):
    """Selects stored records. Times and offsets are inclusive.

    Timestamps need not grow, so records behind a partition's first one after `to_ms` can match, too. If there are more
    than 100,000 of them, they are read only with `exhaustive`.
    """

    order: Literal["newest", "oldest"] = "newest"
    from_ms: NonNegative | None = None
    to_ms: NonNegative | None = None
    from_offset: NonNegative | None = None
    to_offset: NonNegative | None = None
    exhaustive: bool = False


class MessageSearchRequest(MessageRange, frozen=True, kw_only=True):
    """A search, which ends after `limit` matches."""

    limit: Annotated[int, Meta(ge=1, le=1000)] = 100


class MessageDownloadRequest(MessageRange, frozen=True, kw_only=True):
    """A file with at most `limit` matches. jsonl has the exact bytes, for an import. decoded and csv are views."""

    order: Literal["newest", "oldest"] = "oldest"
    file_format: Literal["jsonl", "decoded", "csv"] = "jsonl"
    limit: Annotated[int, Meta(ge=1, le=1_000_000)] = 100_000


class MessageProblems(msgspec.Struct):
    """Counts the records that a search could not judge. unreadable_reason: the first. filter_failures: by reason."""

    unreadable: int = 0
    unreadable_reason: str = ""
    filter_failures: dict[str, int] = {}


class MessageSearchEvent(msgspec.Struct, frozen=True):
    """The progress of a search, with the matches since the previous event.

    read, total: counts of offsets. partition_count: of the topic. partitions: those that are read. positions: where to
    continue; empty if nothing is left. ends: where a tail continues. key_partition: where Java's and Ottla's producers
    now put the key. offline: partitions that are left out, because they have no leader. unsearched: offsets that only
    an exhaustive search reads.
    """

    records: list[RecordView]
    read: int
    total: int
    partition_count: int
    partitions: list[int]
    key_partition: int | None
    positions: str
    ends: str
    problems: MessageProblems
    may_download: bool
    offline: list[int]
    unsearched: int


class HeldPartition(msgspec.Struct, frozen=True):
    """A partition whose new records wait for the open transaction that begins at `offset`."""

    partition: int
    offset: int


class MessageTailEvent(msgspec.Struct, frozen=True):
    """New matches, oldest first. skipped: records since the previous event that came too fast to be shown.

    is_stalled: the leader of a partition does not answer, so its new records cannot arrive. held: the partitions
    in which one transaction has been open for seconds.
    """

    records: list[RecordView]
    skipped: int
    positions: str
    problems: MessageProblems
    is_stalled: bool
    held: list[HeldPartition]


class MessageAddress(msgspec.Struct, frozen=True):
    """Names one record."""

    topic: TopicName
    partition: PartitionNumber
    offset: NonNegative


class MessageViewRequest(MessageAddress, frozen=True):
    """Names one record, and the format of its value."""

    format: ChosenFormat = "auto"


class NewMessage(msgspec.Struct, frozen=True):
    """A record to produce. value null: a tombstone.

    value_format: msgpack and protobuf are written as JSON. json means protobuf in a topic with
    `console.protobuf.message`, and is otherwise only checked.
    """

    topic: TopicName
    value: str | None
    value_format: Literal["text", "json", "protobuf", "msgpack", "hex"] = "text"
    key: str | None = None
    headers: Annotated[list[tuple[str, str]], Meta(max_length=100)] = []
    partition: PartitionNumber | None = None


def encode_positions(offsets: dict[int, int]) -> str:
    """Write offsets by partition as PartitionOffsets."""
    return ",".join(f"{partition}:{offset}" for partition, offset in offsets.items())


def decode_positions(text: str) -> dict[int, int]:
    """Read valid PartitionOffsets."""
    pairs = (pair.split(":") for pair in text.split(",") if pair)
    return {int(partition): int(offset) for partition, offset in pairs}
