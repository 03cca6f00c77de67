"""Descriptions of messages: their fields, and the versions in which each field exists.

The generated classes of `wire.messages` have these descriptions; `wire.codec` compiles them to readers and writers.
Source of the format: Kafka's protocol guide, KIP-482 (tagged fields) and KIP-893 (nullable structs).
"""

from typing import ClassVar, NamedTuple

import msgspec

NEVER = 32767
"""A version that does not exist: it is later than every other."""


class Field(NamedTuple):
    """Describes one field of a message."""

    name: str
    kind: str
    """The name of a primitive type, or `struct`."""
    since: int
    """The first version that has the field."""
    until: int
    """The last version that has the field."""
    nullable_since: int = NEVER
    """The first version in which it may be null."""
    tag: int = -1
    """Its number if it is a tagged field, else -1."""
    array: bool = False
    """Whether it is a list of `kind`."""
    item: type[KafkaMessage] | None = None
    """The class of a struct."""


class KafkaMessage(msgspec.Struct, kw_only=True, gc=False):
    """A message, or a part of one. Fields that do not exist in the peer's version keep their defaults."""

    FIELDS: ClassVar[tuple[Field, ...]] = ()


class Request(KafkaMessage):
    """A request's body."""

    API_KEY: ClassVar[int] = -1
    VERSIONS: ClassVar[tuple[int, int]] = (0, 0)
    """The first and the last supported version."""
    FLEXIBLE: ClassVar[int] = NEVER
    """The first flexible version (KIP-482)."""


class Response(KafkaMessage):
    """A response's body."""

    API_KEY: ClassVar[int] = -1
    VERSIONS: ClassVar[tuple[int, int]] = (0, 0)
    FLEXIBLE: ClassVar[int] = NEVER
