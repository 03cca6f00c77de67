"""The parts that requests and responses about topics and groups have in common."""

from typing import Annotated

from msgspec import Meta, Struct

PARTITIONS_MAX = 100_000
"""The maximum number of partitions that one request names."""

TopicName = Annotated[str, Meta(min_length=1, max_length=249)]
GroupName = Annotated[str, Meta(min_length=1, max_length=2**15 - 1)]
Int32 = Annotated[int, Meta(ge=0, le=2**31 - 1)]
Int64 = Annotated[int, Meta(ge=0, le=2**63 - 1)]


class NamedTopic(Struct, frozen=True, forbid_unknown_fields=True):
    """A request about one topic."""

    topic: TopicName


class NamedGroup(Struct, frozen=True, forbid_unknown_fields=True):
    """A request about one group. Unknown fields are refused: a misspelled filter would select everything."""

    group: GroupName


class ChangeResult(Struct, frozen=True):
    """How many objects an operation has changed, and the reason for each that it could not change."""

    changed: int = 1
    refused: list[str] = []
