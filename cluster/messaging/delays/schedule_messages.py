"""The requests that any node sends to a coordinator of delays, for the calls about scheduled records."""

from typing import NamedTuple
from uuid import UUID

from msgspec import Struct

from ottla.cluster.messaging.delays.records import DelayValue, Receipt
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod
from ottla.records.record import Record


class _Request(Struct, frozen=True, tag=True):
    shard: int
    """The partition of `__delayed_records`."""


class StoreVersion(_Request, frozen=True):
    """Store a named record in place of the one that waits."""

    request: int
    topic: str
    partition: int
    value: DelayValue
    delay_ms: int | None
    """Replaces `value.due_ms` (see `DueTime`). So does a cron expression."""


class CancelName(_Request, frozen=True):
    """Cancel the versions of a name."""

    request: int
    label: str
    number: int | None = None
    """Only this version."""


class CancelRecord(_Request, frozen=True):
    """Cancel one record of a batch."""

    request: int
    topic_id: UUID
    name: str
    index: int


class CancelTopic(_Request, frozen=True):
    """Cancel a part of what waits for a topic. Send it again while its receipt has `continues_below`."""

    request: int
    topic_id: UUID


class ListPosition(NamedTuple):
    """Where a record stands in the list of its topic."""

    due_ms: int
    place: int
    shard: int
    name: str
    record: int


class ListPage(_Request, frozen=True):
    """List the first records after a position."""

    topic_id: UUID
    key: bytes | None
    label: str
    after: ListPosition | None
    max_records: int


class CountRecords(_Request, frozen=True):
    """Count what waits for some topics; without any, for all."""

    topic_ids: list[UUID]


class ListedRecord(Struct, frozen=True, array_like=True):
    """See ottla.v1.ScheduledRecord."""

    position: ListPosition
    id: str
    record: Record | None
    size: int
    held_because: str
    name: str = ""
    cron: str = ""
    time_zone: str = ""


class TopicCount(Struct, frozen=True, array_like=True):
    """See ottla.v1.ScheduledCount."""

    topic_id: UUID
    by_partition: dict[int, int]
    held: int
    held_because: str


class ScheduleReply(Struct, frozen=True, omit_defaults=True):
    """The answer to any of the requests."""

    receipt: Receipt = Receipt()
    records: list[ListedRecord] = []
    listed_until: ListPosition | None = None
    """Set if records may follow this position."""
    counts: list[TopicCount] = []


ScheduleRequest = StoreVersion | CancelName | CancelRecord | CancelTopic | ListPage | CountRecords
SCHEDULED: RpcMethod[ScheduleRequest, ScheduleReply] = RpcMethod(
    "Scheduled", ScheduleRequest, ScheduleReply, TrafficClass.RECORDS
)
"""Sent to the leader of a partition of `__delayed_records`."""
