"""The responses of `GET /groups`, `/groups/{group}/lag` and `/groups/{group}/history`.

They cover only the topics that the caller may describe. A value is None if it is unknown.
"""

from typing import Literal

from msgspec import Struct

from ottla.retries.core.queue_figures import QueueFigures

LagTrend = Literal["unknown", "steady", "rising", "falling"]


class GroupPauseView(Struct, frozen=True):
    """Who has paused a group, and when. until_ms: None if the pause lasts until the group is resumed."""

    principal: str
    since_ms: int
    until_ms: int | None


class GroupSummary(Struct, frozen=True):
    """The figures of one group.

    state: with Kafka's name. lag: records. lag_s: the age of the oldest record that the group has not committed.
    lag_change_per_s, consumed_per_s: records, over the last half minute. caught_up_in_s: None unless the lag falls.
    stuck: its members have left a record waiting that long, and no job's deadline will end that. retries: records that
    wait for a retry. is_outage: the handlers fail for many keys. dead_letters: those that wait for a decision.
    unknown_lags: the number of partitions whose lag is unknown, because the leader has not answered, or because the
    group has not committed there. `lag` is then a lower bound, or None instead of 0.
    waits_for_transaction: like `stuck`, but the reason is an open transaction. is_share: it is a share group, and its
    start offsets take the place of committed offsets. queue: None unless it uses Consume, Pull or handlers.
    pause: None unless it is paused. max_deliveries_per_second, max_in_progress: its limits for Pull, if it has any.
    """

    group: str
    state: str
    coordinator: int
    members: int
    topics: list[str]
    lag: int | None
    lag_s: float | None
    trend: LagTrend
    lag_change_per_s: float | None
    consumed_per_s: float | None
    caught_up_in_s: float | None
    stuck: bool
    retries: int | None
    is_outage: bool
    dead_letters: int | None
    unknown_lags: int = 0
    waits_for_transaction: bool = False
    is_share: bool = False
    queue: QueueFigures | None = None
    may_have_more_dead_letters: bool = False
    pause: GroupPauseView | None = None
    max_deliveries_per_second: int | None = None
    max_in_progress: int | None = None


class GroupList(Struct, frozen=True):
    """The groups that the caller may describe, by name. has_all_groups: all coordinators have answered."""

    groups: list[GroupSummary]
    missing_nodes: list[int]
    has_all_groups: bool


class GroupPartitionLag(Struct, frozen=True):
    """A group's position in one partition. committed_ms: the time of the last commit."""

    topic: str
    partition: int
    committed_offset: int
    committed_ms: int
    high_watermark: int | None
    lag: int | None
    lag_s: float | None
    stuck: bool
    waits_for_transaction: bool = False
    queue: QueueFigures | None = None


class GroupLagDetail(Struct, frozen=True):
    """One group with the partitions in which it has committed offsets.

    uncommitted: by subscribed topic, the number of partitions that may have records and have no committed offset.
    """

    summary: GroupSummary
    partitions: list[GroupPartitionLag]
    missing_nodes: list[int]
    uncommitted: dict[str, int]


class GroupHistory(Struct, frozen=True):
    """The last hour of a group as columns of equal length, oldest first. None marks a time without samples.

    lag, consumed_per_s, produced_per_s: records, in all topics of the group.
    """

    times_ms: list[int]
    lag: list[float | None]
    consumed_per_s: list[float | None]
    produced_per_s: list[float | None]
    missing_nodes: list[int]
